//! Block I/O of a cgroup, by device.

use std::collections::BTreeMap;
use std::path::Path;

use runtime_contract::{DeviceIo, IoCounts};

use super::files;

/// Counts by `MAJOR:MINOR`.
type Devices<'a> = BTreeMap<&'a str, IoCounts>;

/// Reads the counters of version 2. There are none without the controller.
pub(super) fn unified(dir: &Path) -> Vec<DeviceIo> {
    with_names(parse_unified(&files::read(&dir.join("io.stat")).unwrap_or_default()))
}

/// Reads the counters of version 1. There are none if the kernel does not count.
pub(super) fn legacy(dir: &Path) -> Vec<DeviceIo> {
    let read = |name: &str| files::read(&dir.join(name)).unwrap_or_default();
    let bytes = read("blkio.throttle.io_service_bytes_recursive");
    with_names(parse_legacy(&bytes, &read("blkio.throttle.io_serviced_recursive")))
}

fn parse_unified(stat: &str) -> Devices<'_> {
    let mut devices = Devices::new();
    for (device, fields) in stat.lines().filter_map(|line| line.split_once(' ')) {
        let value = |key: &str| fields.split(' ').find_map(|field| field.strip_prefix(key)?.parse().ok()).unwrap_or(0);
        let (reads, writes) = (value("rios="), value("wios="));
        devices
            .insert(device, IoCounts { reads, writes, read_bytes: value("rbytes="), written_bytes: value("wbytes=") });
    }
    devices
}

fn parse_legacy<'a>(bytes: &'a str, operations: &'a str) -> Devices<'a> {
    let mut devices = Devices::new();
    for (text, is_bytes) in [(bytes, true), (operations, false)] {
        for line in text.lines() {
            let [device, direction, value] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            let counts = devices.entry(device).or_default();
            let count = match (direction, is_bytes) {
                ("Read", true) => &mut counts.read_bytes,
                ("Write", true) => &mut counts.written_bytes,
                ("Read", false) => &mut counts.reads,
                ("Write", false) => &mut counts.writes,
                _ => continue,
            };
            *count = value.parse().unwrap_or(0);
        }
    }
    devices
}

/// Names the devices that were used, as dashboards expect them: `/dev/sda`.
fn with_names(devices: Devices<'_>) -> Vec<DeviceIo> {
    let name = |number: &str| {
        let target = std::fs::read_link(Path::new("/sys/dev/block").join(number)).ok()?;
        Some(format!("/dev/{}", target.file_name()?.to_str()?))
    };
    let used = devices.into_iter().filter(|(_, counts)| *counts != IoCounts::default());
    used.map(|(number, counts)| DeviceIo { device: name(number).unwrap_or_else(|| number.to_owned()), counts })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_of_both_versions_are_parsed() {
        let counts = IoCounts { reads: 2, writes: 3, read_bytes: 4096, written_bytes: 8192 };
        let expected = Devices::from([("8:16", counts)]);
        assert_eq!(parse_unified("8:16 rbytes=4096 wbytes=8192 rios=2 wios=3 dbytes=7 dios=1\n"), expected);
        let bytes = "8:16 Read 4096\n8:16 Write 8192\n8:16 Sync 1\n8:16 Total 12288\nTotal 12288\n";
        assert_eq!(parse_legacy(bytes, "8:16 Read 2\n8:16 Write 3\n8:16 Total 5\nTotal 5\n"), expected);
    }
}
