//! Checks whether the node's mounts support the propagation of a volume.

use runtime_contract::mount_table::MountEntry;
use runtime_contract::{Mount, Propagation};

/// Returns why a mount cannot have its propagation, in the words of other container runtimes; `None` if it can.
pub(crate) fn unsupported_reason(table: &[MountEntry], mount: &Mount) -> Option<String> {
    let (accepts_slave, kinds) = match mount.propagation {
        Propagation::None => return None,
        Propagation::HostToContainer => (true, "shared or slave"),
        Propagation::Bidirectional => (false, "shared"),
    };

    let host = mount.host.canonicalize().unwrap_or_else(|_| mount.host.clone());
    let containing = table.iter().filter(|entry| host.starts_with(&entry.point));
    let entry = containing.max_by_key(|entry| entry.point.components().count())?;
    let is_supported = entry.is_shared || (accepts_slave && entry.is_slave);
    (!is_supported)
        .then(|| format!("path {:?} is mounted on {:?} but it is not a {kinds} mount", mount.host, entry.point))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "22 1 8:1 / / rw - ext4 /dev/vda rw\n\
                         23 22 0:5 / /nowhere/up rw,nosuid shared:7 - tmpfs tmpfs rw\n\
                         24 22 0:6 / /nowhere/down rw master:7 - tmpfs tmpfs rw\n";

    #[test]
    fn propagation_needs_a_shared_or_slave_mount() {
        let table = file_io::mountinfo::parse(TABLE.as_bytes());
        let check = |host: &str, propagation, expected: Option<&str>| {
            let mount = Mount { propagation, ..Mount::new(host, "/x", false) };
            assert_eq!(unsupported_reason(&table, &mount).as_deref(), expected, "{host}");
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
