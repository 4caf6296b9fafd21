//! The prerequisites of rootless mode, and the commands that provide them.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;

use nix::unistd::{User, getuid};

/// Minimum number of subordinate IDs: images use all up to that of `nobody`.
const ID_COUNT_MIN: u32 = 65_536;
/// First ID that `useradd` assigns as a subordinate one.
const FIRST_SUBORDINATE_ID: u32 = 100_000;
/// Files with the subordinate IDs of users (subuid(5)), and the options of `usermod` that add some.
pub(super) const SUBUID: (&str, &str) = ("/etc/subuid", "--add-subuids");
pub(super) const SUBGID: (&str, &str) = ("/etc/subgid", "--add-subgids");
/// Required programs, with their packages in Debian and in Fedora.
const PROGRAMS: [(&str, &str, &str); 4] = [
    ("newuidmap", "uidmap", "shadow-utils"),
    ("newgidmap", "uidmap", "shadow-utils"),
    ("pasta", "passt", "passt"),
    ("nft", "nftables", "nftables"),
];
/// Settings of the kernel, each with the value that forbids user namespaces and one that allows them.
const SYSCTLS: [(&str, &str, &str); 2] =
    [("user.max_user_namespaces", "0", "15000"), ("kernel.unprivileged_userns_clone", "0", "1")];

/// A range of subordinate IDs: the first one, and their number.
pub(super) type IdRange = (u32, u32);

/// Parses a file of subordinate IDs into owners and ranges.
fn parse(text: &str) -> impl Iterator<Item = (&str, IdRange)> {
    text.lines().filter_map(|line| {
        let mut fields = line.trim().split(':');
        Some((fields.next()?, (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?)))
    })
}

/// Returns a user's ranges, which the file names by the user's name or ID, or else the command that adds enough.
fn ranges_of(text: &str, option: &str, name: &str, uid: u32) -> Result<Vec<IdRange>, MissingIds> {
    let is_own = |owner: &str| owner == name || owner.parse() == Ok(uid);
    let mut ranges: Vec<IdRange> = parse(text).filter(|(owner, _)| is_own(owner)).map(|(_, range)| range).collect();
    ranges.dedup();
    if ranges.iter().map(|(_, count)| u64::from(*count)).sum::<u64>() >= ID_COUNT_MIN.into() {
        return Ok(ranges);
    }

    let first = parse(text).map(|(_, (first, count))| first.saturating_add(count)).fold(FIRST_SUBORDINATE_ID, u32::max);
    let last = first.saturating_add(ID_COUNT_MIN - 1);
    Err(MissingIds { command: format!("sudo usermod {option} {first}-{last} {name}") })
}

/// The user has too few subordinate IDs.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the user needs {ID_COUNT_MIN} subordinate IDs: run `{command}`")]
pub(super) struct MissingIds {
    command: String,
}

/// Returns the subordinate IDs of this process' user in [`SUBUID`] or [`SUBGID`].
pub(super) fn subordinate_ids((file, option): (&str, &str)) -> Result<Vec<IdRange>, MissingIds> {
    let name = User::from_uid(getuid()).ok().flatten().map_or_else(|| getuid().to_string(), |user| user.name);
    ranges_of(&fs::read_to_string(file).unwrap_or_default(), option, &name, getuid().as_raw())
}

/// Returns the `PATH` of a rootless node. That of an ordinary user often lacks the directories with `nft`.
pub fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").filter(|path| !path.is_empty()).unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    path
}

fn is_installed(program: &str) -> bool {
    std::env::split_paths(&search_path()).any(|directory| directory.join(program).is_file())
}

fn has_sysctl(name: &str, value: &str) -> bool {
    fs::read_to_string(Path::new("/proc/sys").join(name.replace('.', "/"))).is_ok_and(|text| text.trim() == value)
}

/// Since 24.04, Ubuntu gives a user namespace no capabilities unless the program has a profile that allows them.
fn apparmor_problem() -> Option<String> {
    let is_unconfined = fs::read_to_string("/proc/self/attr/current").is_ok_and(|label| label.trim() == "unconfined");
    if !(is_unconfined && has_sysctl("kernel.apparmor_restrict_unprivileged_userns", "1")) {
        return None;
    }

    let binary = std::env::current_exe().unwrap_or_default();
    let profile = format!("abi <abi/4.0>, profile bireme-rootless {binary:?} flags=(unconfined) {{ userns, }}");
    let file = "/etc/apparmor.d/bireme-rootless";
    Some(format!(
        "AppArmor restricts user namespaces: run `echo '{profile}' | sudo tee {file} && sudo apparmor_parser -r {file}`"
    ))
}

/// Fails with a list of everything that is missing.
pub fn check_prerequisites() -> anyhow::Result<()> {
    let mut problems = Vec::new();
    for (program, debian, fedora) in PROGRAMS.into_iter().filter(|(program, ..)| !is_installed(program)) {
        problems
            .push(format!("{program} is missing: run `sudo apt-get install {debian}`, or `sudo dnf install {fedora}`"));
    }
    for ids in [SUBUID, SUBGID] {
        problems.extend(subordinate_ids(ids).err().map(|error| format!("{}: {error}", ids.0)));
    }
    if let Err(error) = File::options().read(true).write(true).open("/dev/net/tun") {
        problems
            .push(format!("cannot open /dev/net/tun ({error}): run `sudo modprobe tun; sudo chmod 666 /dev/net/tun`"));
    }

    for (name, _, allowed) in SYSCTLS.into_iter().filter(|(name, forbidden, _)| has_sysctl(name, forbidden)) {
        problems.push(format!("user namespaces are turned off: run `sudo sysctl {name}={allowed}`"));
    }
    problems.extend(apparmor_problem());

    anyhow::ensure!(problems.is_empty(), "this machine is not ready for rootless mode:\n  {}", problems.join("\n  "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_found_by_name_or_id_and_new_ones_overlap_none() {
        let text = "# comment\r\nann:100000:40000\r\n1000:300000:30000\nbob:400000:1000\n";

        assert_eq!(ranges_of(text, "--add-subuids", "ann", 1000), Ok(vec![(100_000, 40_000), (300_000, 30_000)]));
        let command = |text| ranges_of(text, "--add-subuids", "bob", 1001).unwrap_err().command;
        assert_eq!(command(text), "sudo usermod --add-subuids 401000-466535 bob");
        assert_eq!(command(""), "sudo usermod --add-subuids 100000-165535 bob");
    }
}
