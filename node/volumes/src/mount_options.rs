//! The `mountOptions` of a PersistentVolume. Each option is either enforced or refused.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::mount::{MsFlags, mount};
use nix::sys::statvfs::{FsFlags, statvfs};
use runtime_contract::{Propagation, mount_table};

use crate::mounts;

/// Options of a single mount: the option that sets a flag, the one that clears it, and the flag.
const FLAGS: [(&str, &str, MsFlags); 8] = [
    ("ro", "rw", MsFlags::MS_RDONLY),
    ("nosuid", "suid", MsFlags::MS_NOSUID),
    ("nodev", "dev", MsFlags::MS_NODEV),
    ("noexec", "exec", MsFlags::MS_NOEXEC),
    ("noatime", "atime", MsFlags::MS_NOATIME),
    ("nodiratime", "diratime", MsFlags::MS_NODIRATIME),
    ("relatime", "norelatime", MsFlags::MS_RELATIME),
    ("strictatime", "nostrictatime", MsFlags::MS_STRICTATIME),
];
/// Options that ask for what happens anyway.
const DEFAULTS: [&str; 4] = ["defaults", "async", "bind", "rbind"];
/// Restrictions of the node's own mount, which a remount would otherwise lift.
const INHERITED: [(FsFlags, MsFlags); 4] = [
    (FsFlags::ST_RDONLY, MsFlags::MS_RDONLY),
    (FsFlags::ST_NOSUID, MsFlags::MS_NOSUID),
    (FsFlags::ST_NODEV, MsFlags::MS_NODEV),
    (FsFlags::ST_NOEXEC, MsFlags::MS_NOEXEC),
];

/// Parsed mount options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MountOptions {
    flags: MsFlags,
    /// Options for the file system's driver, which refuses those that it does not know.
    data: Vec<String>,
}

impl MountOptions {
    /// Parses options. As with `mount`, the last of two opposite options wins.
    pub(super) fn parse(options: &[String]) -> Self {
        let mut parsed = Self { flags: MsFlags::empty(), data: Vec::new() };
        for option in options.iter().flat_map(|list| list.split(',')).map(str::trim) {
            match FLAGS.iter().find(|(set, clear, _)| option == *set || option == *clear) {
                Some((set, _, flag)) => parsed.flags.set(*flag, option == *set),
                None if option.is_empty() || DEFAULTS.contains(&option) => {}
                None => parsed.data.push(option.to_owned()),
            }
        }
        parsed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.flags.is_empty() && self.data.is_empty()
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.flags.contains(MsFlags::MS_RDONLY)
    }

    /// Returns the options as an argument of `mount -o`.
    pub(super) fn to_text(&self) -> String {
        let flags = FLAGS.iter().filter(|(.., flag)| self.flags.contains(*flag)).map(|(name, ..)| *name);
        flags.chain(self.data.iter().map(String::as_str)).collect::<Vec<_>>().join(",")
    }

    /// Mounts a block device at `target`, unless it is mounted there.
    pub(super) fn mount_device(&self, device: &Path, fs_type: &str, target: &Path) -> io::Result<()> {
        fs::create_dir_all(target)?;
        if fs::metadata(target)?.dev() == fs::metadata(device)?.rdev() {
            return Ok(());
        }

        mount_table::unmount_below(target)?;
        Ok(mount(Some(device), target, Some(fs_type), self.flags, Some(self.data.join(",").as_str()))?)
    }

    /// Bind-mounts a directory at `target`, unless it is mounted there, and applies the options.
    pub(super) fn mount_directory(&self, directory: &Path, target: &Path) -> io::Result<()> {
        if let Some(option) = self.data.first() {
            let advice = format!("the option {option:?} cannot be applied to a directory: remove it from mountOptions");
            return Err(io::Error::new(io::ErrorKind::Unsupported, advice));
        }

        fs::create_dir_all(target)?;
        let inode = |path: &Path| fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()));
        if inode(target)? != inode(directory)? {
            mount_table::unmount_below(target)?;
            mounts::bind(directory, target, Propagation::HostToContainer)?;
        }

        let existing = statvfs(directory)?.flags();
        let inherited = INHERITED.into_iter().filter(|(flag, _)| existing.contains(*flag));
        let flags = inherited.fold(self.flags | MsFlags::MS_REMOUNT | MsFlags::MS_BIND, |all, (_, flag)| all | flag);
        Ok(mount(None::<&str>, target, None::<&str>, flags, None::<&str>)?)
    }
}
