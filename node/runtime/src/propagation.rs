//! Checks whether the node's mounts support the propagation of a volume.

use std::path::{Path, PathBuf};

use runtime_contract::{Mount, Propagation};

use crate::cleanup::unescaped;

/// Returns why a mount cannot have its propagation, in the words of other container runtimes; `None` if it can. `table`
/// is the node's `mountinfo` (proc_pid_mountinfo(5)).
pub(crate) fn unsupported_reason(table: &str, mount: &Mount) -> Option<String> {
    let (needed, kinds): (&[&str], _) = match mount.propagation {
        Propagation::None => return None,
        Propagation::HostToContainer => (&["shared:", "master:"], "shared or slave"),
        Propagation::Bidirectional => (&["shared:"], "shared"),
    };
    let host = mount.host.canonicalize().unwrap_or_else(|_| mount.host.clone());
    let (point, tags) = containing_mount(table, &host)?;
    let is_supported = tags.iter().any(|tag| needed.iter().any(|needed| tag.starts_with(needed)));
    (!is_supported).then(|| format!("path {:?} is mounted on {:?} but it is not a {kinds} mount", mount.host, point))
}

/// Returns the mount point that contains a path, and the mount's optional fields.
fn containing_mount<'a>(table: &'a str, path: &Path) -> Option<(PathBuf, Vec<&'a str>)> {
    let entry = |line: &'a str| {
        let mut fields = line.split(' ');
        let point = PathBuf::from(unescaped(fields.nth(4)?));
        Some((point, fields.skip(1).take_while(|field| *field != "-").collect()))
    };
    let containing = table.lines().filter_map(entry).filter(|(point, _)| path.starts_with(point));
    containing.max_by_key(|(point, _)| point.components().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "22 1 8:1 / / rw - ext4 /dev/vda rw\n\
                         23 22 0:5 / /nowhere/up rw,nosuid shared:7 - tmpfs tmpfs rw\n\
                         24 22 0:6 / /nowhere/down rw master:7 - tmpfs tmpfs rw\n";

    #[test]
    fn propagation_needs_a_shared_or_slave_mount() {
        let check = |host: &str, propagation, expected: Option<&str>| {
            let mount = Mount { propagation, ..Mount::new(host, "/x", false) };
            assert_eq!(unsupported_reason(TABLE, &mount).as_deref(), expected, "{host}");
        };
        check("/nowhere/else", Propagation::None, None);
        check("/nowhere/up/a", Propagation::Bidirectional, None);
        check("/nowhere/down", Propagation::HostToContainer, None);
        let message = "path \"/nowhere/down\" is mounted on \"/nowhere/down\" but it is not a shared mount";
        check("/nowhere/down", Propagation::Bidirectional, Some(message));
        let message = "path \"/nowhere/else\" is mounted on \"/\" but it is not a shared or slave mount";
        check("/nowhere/else", Propagation::HostToContainer, Some(message));
    }
}
