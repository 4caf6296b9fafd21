//! Tests of access to devices.

use std::path::Path;

use runtime_contract::{Device, DeviceKind, DeviceRule, Mount};

use crate::pod::Fixture;

/// A shell function that prints in which modes a file can be opened. The tests open the kernel's log, 1:11, which is not
/// among the default devices, and neither read nor write it.
const MODES: &str = "modes() { (: <$1) 2>/dev/null && echo -n r; (: >$1) 2>/dev/null && echo -n w; echo .; };";

/// Checks the modes of the kernel's log, through new files in the root file system and in `/dev`, and through a volume.
fn check_modes(mut fixture: Fixture, expected: &str) {
    fixture.mounts.push(Mount::new("/dev", "/node", false));
    let script = "for file in /tmp/log /dev/log; do mknod $file c 1 11; modes $file; done; modes /node/kmsg";
    fixture.check(&format!("{MODES} {script}"), &[expected; 3].join("\n"));
}

pub(crate) fn only_harmless_devices_can_be_opened() {
    check_modes(Fixture::new(), ".");

    let fixture = Fixture::new();
    let listing = "fd full mqueue null ptmx pts random shm stderr stdin stdout tty urandom zero";
    fixture.check("echo $(ls /dev)", listing);
    fixture.check(&format!("{MODES} mknod /tmp/null c 1 3; modes /tmp/null"), "rw.");
    // A block device with the numbers of a harmless character device.
    fixture.check("mknod /tmp/disk b 1 3; cat /tmp/disk", "cat: can't open '/tmp/disk': Operation not permitted");
}

pub(crate) fn privileged_containers_can_open_all_devices() {
    let mut fixture = Fixture::new();
    fixture.security.privileged = true;
    let deep = if Path::new("/dev/net/tun").exists() { "\n/dev/net/tun" } else { "" };
    fixture.check("ls -d /dev/kmsg /dev/net/tun 2>/dev/null", &format!("/dev/kmsg{deep}"));
    check_modes(fixture, "rw.");
}

pub(crate) fn a_device_can_be_write_only() {
    let mut fixture = Fixture::new();
    fixture.options.devices =
        vec![Device { host: "/dev/kmsg".into(), container: "/dev/out".into(), access: "w".into() }];
    fixture.security.add_capabilities = vec!["SYSLOG".to_owned()];
    fixture.check(&format!("{MODES} modes /dev/out"), "w.");
}

pub(crate) fn rules_allow_devices_by_their_numbers() {
    let check = |kind, major, minor, access: &str, expected| {
        let mut fixture = Fixture::new();
        fixture.security.add_capabilities = vec!["SYSLOG".to_owned()];
        fixture.options.device_rules = vec![DeviceRule { kind, major, minor, access: access.to_owned() }];
        check_modes(fixture, expected);
    };
    check(DeviceKind::Character, Some(1), Some(11), "r", "r.");
    check(DeviceKind::Character, Some(1), None, "rw", "rw.");
    check(DeviceKind::Character, None, Some(12), "rw", ".");
    check(DeviceKind::Block, None, None, "rw", ".");
}
