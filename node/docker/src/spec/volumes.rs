//! The options of volumes of the driver `local`.

use std::path::Path;

use nix::mount::MsFlags;

use super::check_name;
use crate::error::{Error, Result};
use crate::model::VolumeSpec;

/// The options of mount(8) that are flags, each with its opposite.
const FLAGS: [(&str, &str, MsFlags); 12] = [
    ("ro", "rw", MsFlags::MS_RDONLY),
    ("nosuid", "suid", MsFlags::MS_NOSUID),
    ("nodev", "dev", MsFlags::MS_NODEV),
    ("noexec", "exec", MsFlags::MS_NOEXEC),
    ("sync", "async", MsFlags::MS_SYNCHRONOUS),
    ("noatime", "atime", MsFlags::MS_NOATIME),
    ("nodiratime", "diratime", MsFlags::MS_NODIRATIME),
    ("relatime", "norelatime", MsFlags::MS_RELATIME),
    ("strictatime", "nostrictatime", MsFlags::MS_STRICTATIME),
    ("dirsync", "", MsFlags::MS_DIRSYNC),
    ("bind", "", MsFlags::MS_BIND),
    ("rbind", "", MsFlags::MS_BIND),
];

/// The place of a volume's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Storage<'a> {
    /// A directory of the engine.
    Own,
    /// Another directory of the node.
    Directory(&'a Path),
    /// A file system that is mounted while containers use it.
    FileSystem(FileSystem<'a>),
}

/// The arguments of mount(2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileSystem<'a> {
    pub(crate) kind: &'a str,
    pub(crate) device: &'a str,
    pub(crate) flags: MsFlags,
    /// The options for the file system itself, which may include a password.
    pub(crate) options: Vec<&'a str>,
}

impl FileSystem<'_> {
    /// Whether it gets the files of an image while it is empty. In Docker a tmpfs loses them before the container starts.
    pub(crate) fn can_be_filled(&self) -> bool {
        self.kind != "tmpfs" && !self.flags.contains(MsFlags::MS_RDONLY)
    }
}

impl<'a> Storage<'a> {
    pub(crate) fn of(spec: &'a VolumeSpec) -> Self {
        let option = |name: &str| spec.driver_opts.get(name).map_or("", String::as_str);
        let mut mount =
            FileSystem { kind: option("type"), device: option("device"), flags: MsFlags::empty(), options: Vec::new() };
        for word in option("o").split(',').filter(|word| !matches!(*word, "" | "defaults")) {
            match FLAGS.iter().find(|(set, cleared, _)| word == *set || word == *cleared) {
                Some((set, _, flag)) => mount.flags.set(*flag, word == *set),
                None => mount.options.push(word),
            }
        }

        if spec.driver_opts.is_empty() {
            Self::Own
        } else if mount.flags == MsFlags::MS_BIND {
            Self::Directory(Path::new(mount.device))
        } else {
            Self::FileSystem(mount)
        }
    }
}

/// Checks a request to create a volume.
pub(crate) fn check(spec: &VolumeSpec) -> Result<()> {
    check_name("volume", &spec.name)?;
    if !matches!(spec.driver.as_str(), "" | "local") {
        return Err(Error::NotFound(format!(
            "volume driver {:?} not found: Bireme has only the driver local",
            spec.driver
        )));
    }
    if let Some(name) = spec.driver_opts.keys().find(|name| !["type", "o", "device"].contains(&name.as_str())) {
        return Err(Error::unsupported(format!("the volume option {name}")));
    }

    let missing = |name: &str| Err(Error::Invalid(format!("create {}: missing required option: {name:?}", spec.name)));
    let check_directory = |path: &Path| match path.is_absolute() {
        true => Ok(()),
        false => Err(Error::invalid("device of a volume with o=bind", &path.to_string_lossy(), "an absolute path")),
    };
    match Storage::of(spec) {
        Storage::Own => Ok(()),
        Storage::Directory(path) => check_directory(path),
        Storage::FileSystem(mount) if mount.flags.contains(MsFlags::MS_BIND) => check_directory(mount.device.as_ref()),
        Storage::FileSystem(FileSystem { device: "", .. }) => missing("device"),
        Storage::FileSystem(FileSystem { kind: "", .. }) => missing("type"),
        Storage::FileSystem(_) => Ok(()),
    }
}
