//! Reads the values of `fileKeyRef` from `emptyDir` volumes. The pod controls these files, so they are not trusted.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, FileKeySelector, PodSpec};
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

use super::ownership::fd_path;
use super::{VolumeError, Volumes};

/// Maximum size of a file, in bytes.
const FILE_MAX: u64 = 1 << 20;
/// Maximum size of all values of a container, in bytes: about what Linux passes to a program.
const VALUES_MAX: usize = 2 << 20;

/// Returns the `fileKeyRef`s of a container, by their index in `env`.
///
/// # Errors
/// If one names a volume that is not an `emptyDir`.
pub fn selectors(spec: &PodSpec, container: &Container) -> Result<BTreeMap<usize, FileKeySelector>, VolumeError> {
    let mut selectors = BTreeMap::new();
    for (index, variable) in container.env.iter().flatten().enumerate() {
        let Some(selector) = variable.value_from.as_ref().and_then(|source| source.file_key_ref.as_ref()) else {
            continue;
        };
        if !spec
            .volumes
            .iter()
            .flatten()
            .any(|volume| volume.name == selector.volume_name && volume.empty_dir.is_some())
        {
            return Err(VolumeError::refused(&selector.volume_name, "fileKeyRef needs a volume of type emptyDir"));
        }
        selectors.insert(index, selector.clone());
    }
    Ok(selectors)
}

impl Volumes {
    /// Reads the values of [`selectors`]. Optional ones are left out if their file or key is missing.
    pub fn env_values(
        &self,
        selectors: BTreeMap<usize, FileKeySelector>,
    ) -> Result<BTreeMap<usize, String>, VolumeError> {
        let mut values = BTreeMap::new();
        let mut size = 0;
        for (index, FileKeySelector { volume_name, path, key, optional }) in selectors {
            let value = match read_value(&self.path(&volume_name), &path, &key) {
                Ok(value) => value,
                Err(error) if error.kind() == io::ErrorKind::NotFound && optional == Some(true) => continue,
                Err(error) => {
                    return Err(VolumeError::node(&volume_name, format!("read the key {key:?} of {path:?}"), error));
                }
            };

            size += value.len();
            if size > VALUES_MAX {
                return Err(VolumeError::refused(
                    &volume_name,
                    format!("the values of fileKeyRef exceed {VALUES_MAX} bytes"),
                ));
            }
            values.insert(index, value);
        }
        Ok(values)
    }
}

fn read_value(volume: &Path, path: &str, key: &str) -> io::Result<String> {
    // `O_PATH` does not open a device or a FIFO, and links cannot lead out of the volume.
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let handle = openat2(File::open(volume)?, path, how)?;
    let metadata = fd_path(&handle).metadata()?;
    if !metadata.is_file() || metadata.len() > FILE_MAX {
        return Err(io::Error::other(format!("not a regular file of at most {FILE_MAX} bytes")));
    }

    let text = io::read_to_string(File::open(fd_path(&handle))?.take(FILE_MAX))?;
    let value = api::env_file::find(&text, key).map_err(io::Error::other)?;
    value.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the file does not have this key"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_small_regular_files_in_the_volume_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let (volume, outside) = (directory.path().join("volume"), directory.path().join("outside"));
        fs::create_dir(&volume).unwrap();
        fs::write(&outside, "A='outside'").unwrap();
        fs::write(volume.join("inside"), "A='inside'").unwrap();
        fs::write(volume.join("large"), "A='large'\n".repeat(1 << 17)).unwrap();
        std::os::unix::fs::symlink(outside, volume.join("link")).unwrap();
        nix::unistd::mkfifo(&volume.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();

        assert_eq!(read_value(&volume, "inside", "A").unwrap(), "inside");
        for path in ["link", "../outside", "fifo", "large"] {
            assert!(read_value(&volume, path, "A").is_err(), "{path}");
        }
    }
}
