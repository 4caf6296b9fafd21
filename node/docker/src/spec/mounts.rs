//! Bind mounts, volumes and file systems in memory: `-v`, `--mount` and `--tmpfs`.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use runtime_contract::{Propagation, Tmpfs};
use serde::{Deserialize, Serialize};

use super::check_name;
use crate::error::{Error, Result};
use crate::model::{HostConfig, MountSpec, VolumeSpec};

/// A bind mount or volume of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MountPoint {
    /// The files that are mounted.
    pub source: MountSource,
    /// Path in the container.
    pub destination: PathBuf,
    /// Whether the container can only read.
    pub read_only: bool,
    /// The options of `-v`, as they were written.
    pub mode: String,
}

/// The source of a [`MountPoint`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum MountSource {
    /// A path of the node.
    Bind {
        /// The path.
        path: PathBuf,
        /// Propagation, such as `rprivate`.
        propagation: String,
        /// Whether a missing path is created as a directory. Otherwise it is an error.
        is_created: bool,
        /// Whether mounts below a read-only path stay writable.
        keeps_inner_writable: bool,
    },
    /// A volume, which is created if it is missing.
    Volume {
        /// The volume. The name of an anonymous one is empty until the container is created.
        spec: VolumeSpec,
        /// Whether it belongs to this container, and is removed with `docker rm -v`.
        is_anonymous: bool,
        /// Whether an empty volume does not get the image's files.
        no_copy: bool,
        /// The file or directory in the volume that is mounted, if it is not the whole volume.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        subpath: Option<PathBuf>,
    },
}

impl MountPoint {
    /// Returns an anonymous volume.
    pub(crate) fn anonymous(destination: PathBuf, driver: &str) -> Self {
        let spec = VolumeSpec { driver: driver.to_owned(), ..VolumeSpec::default() };
        let source = MountSource::Volume { spec, is_anonymous: true, no_copy: false, subpath: None };
        Self { source, destination, read_only: false, mode: String::new() }
    }

    /// Returns the name of its volume, unless it is a bind mount.
    pub(crate) fn volume(&self) -> Option<&str> {
        match &self.source {
            MountSource::Volume { spec, .. } => Some(&spec.name),
            MountSource::Bind { .. } => None,
        }
    }

    /// Returns the part of its volume that it shows, unless that is all.
    pub(crate) fn subpath(&self) -> Option<&Path> {
        match &self.source {
            MountSource::Volume { subpath, .. } => subpath.as_deref(),
            MountSource::Bind { .. } => None,
        }
    }
}

/// Returns the mounts of `Binds` and `Mounts`.
///
/// # Errors
/// One is invalid, or two have the same destination.
pub fn requested(host: &HostConfig) -> Result<Vec<MountPoint>> {
    let binds = host.binds.iter().map(|bind| parse_bind(bind, &host.volume_driver));
    let mounts = host.mounts.iter().filter(|mount| mount.kind != "tmpfs").map(from_spec);
    let all = binds.chain(mounts).collect::<Result<Vec<_>>>()?;

    let in_memory = tmpfs(host)?;
    let mut destinations = all.iter().map(|mount| &mount.destination).chain(in_memory.iter().map(|tmpfs| &tmpfs.path));
    let mut seen = BTreeSet::new();
    match destinations.find(|destination| !seen.insert(*destination)) {
        Some(twice) => Err(Error::Invalid(format!("Duplicate mount point: {}", twice.display()))),
        None => Ok(all),
    }
}

/// Returns the file systems in memory of `Tmpfs` and `Mounts`.
pub(crate) fn tmpfs(host: &HostConfig) -> Result<Vec<Tmpfs>> {
    let short = host.tmpfs.iter().map(|(path, options)| {
        (path, options.split(',').filter(|option| !option.is_empty()).map(str::to_owned).collect())
    });
    let long = host.mounts.iter().filter(|mount| mount.kind == "tmpfs").map(|mount| {
        let spec = mount.tmpfs_options.clone().unwrap_or_default();
        let options = [
            mount.read_only.then(|| "ro".to_owned()),
            (spec.size_bytes > 0).then(|| format!("size={}", spec.size_bytes)),
            (spec.mode > 0).then(|| format!("mode={:o}", spec.mode)),
        ];
        (&mount.target, options.into_iter().flatten().chain(spec.options.iter().map(|words| words.join("="))).collect())
    });

    let checked = |(path, options): (&String, Vec<String>)| match options.iter().any(|option| option == "dev") {
        true => Err(Error::unsupported("device files in a tmpfs (option dev)")),
        false => Ok(Tmpfs { path: destination(path)?, options }),
    };
    short.chain(long).map(checked).collect()
}

/// Parses `[source:]destination[:options]`.
fn parse_bind(text: &str, driver: &str) -> Result<MountPoint> {
    let (source, target, mode) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => return Ok(MountPoint::anonymous(destination(target)?, driver)),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, mode] if !source.is_empty() => (source, target, mode),
        _ => return Err(Error::Invalid(format!("invalid volume specification: '{text}'"))),
    };

    let (mut read_only, mut no_copy, mut propagation) = (false, false, "");
    for option in mode.split(',').filter(|option| !option.is_empty()) {
        match option {
            "ro" => read_only = true,
            "nocopy" => no_copy = true,
            // Containers have no SELinux labels, and the others are for Docker Desktop.
            "rw" | "z" | "Z" | "consistent" | "cached" | "delegated" => {}
            _ if parse_propagation(option).is_ok() => propagation = option,
            _ => return Err(Error::Invalid(format!("invalid mode: {mode}"))),
        }
    }

    let source = if source.starts_with('/') {
        bind_source(source, propagation, true, false)?
    } else {
        check_name("volume", source)?;
        let spec = VolumeSpec { name: source.to_owned(), driver: driver.to_owned(), ..VolumeSpec::default() };
        MountSource::Volume { spec, is_anonymous: false, no_copy, subpath: None }
    };
    Ok(MountPoint { source, destination: destination(target)?, read_only, mode: mode.to_owned() })
}

fn from_spec(mount: &MountSpec) -> Result<MountPoint> {
    let source = match mount.kind.as_str() {
        "bind" => {
            let options = mount.bind_options.clone().unwrap_or_default();
            if options.non_recursive {
                return Err(Error::unsupported("bind-recursive=disabled (BindOptions.NonRecursive)"));
            }
            bind_source(
                &mount.source,
                &options.propagation,
                options.create_mountpoint,
                options.read_only_non_recursive,
            )?
        }
        "volume" => {
            let options = mount.volume_options.clone().unwrap_or_default();
            let subpath =
                (!options.subpath.is_empty()).then(|| subpath(&options.subpath, &mount.source)).transpose()?;
            if !mount.source.is_empty() {
                check_name("volume", &mount.source)?;
            }
            let driver = options.driver_config.unwrap_or_default();
            let name = mount.source.clone();
            let spec = VolumeSpec { name, driver: driver.name, driver_opts: driver.options, labels: options.labels };
            MountSource::Volume { spec, is_anonymous: mount.source.is_empty(), no_copy: options.no_copy, subpath }
        }
        other => return Err(Error::unsupported(format!("mounts of type {other:?}"))),
    };
    Ok(MountPoint { source, destination: destination(&mount.target)?, read_only: mount.read_only, mode: String::new() })
}

fn subpath(text: &str, volume: &str) -> Result<PathBuf> {
    if volume.is_empty() {
        return Err(Error::Invalid("an anonymous volume cannot have a subpath: name the volume".to_owned()));
    }
    match Path::new(text).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
        true => Ok(text.into()),
        false => Err(Error::invalid("subpath", text, "a relative path within the volume")),
    }
}

fn bind_source(path: &str, propagation: &str, is_created: bool, keeps_inner_writable: bool) -> Result<MountSource> {
    if !path.starts_with('/') {
        return Err(Error::invalid("source of a bind mount", path, "an absolute path"));
    }
    let propagation = if propagation.is_empty() { "rprivate" } else { propagation };
    parse_propagation(propagation)?;

    let path = Path::new(path).components().collect();
    Ok(MountSource::Bind { path, propagation: propagation.to_owned(), is_created, keeps_inner_writable })
}

pub(crate) fn parse_propagation(name: &str) -> Result<Propagation> {
    match name {
        "private" | "rprivate" => Ok(Propagation::None),
        "slave" | "rslave" => Ok(Propagation::HostToContainer),
        "shared" | "rshared" => Ok(Propagation::Bidirectional),
        _ => Err(Error::invalid("propagation", name, "rprivate, rslave or rshared")),
    }
}

/// Normalizes a path in a container, which must be absolute and not the root.
pub(crate) fn destination(text: &str) -> Result<PathBuf> {
    let mut path = PathBuf::new();
    for component in Path::new(text).components() {
        match component {
            Component::ParentDir => drop(path.pop()),
            other => path.push(other),
        }
    }
    match path.is_absolute() && path.parent().is_some() && !text.contains('\0') {
        true => Ok(path),
        false => Err(Error::invalid("mount path", text, "an absolute path other than /")),
    }
}
