//! Volumes with the files of an image (KEP-4639): read-only, and not executable.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use runtime_contract::{ImageFiles, Propagation};

use crate::mounts;
use crate::ownership::fd_path;

/// Mounts the files at a path. The path exists only if that succeeds.
pub(super) fn mount_image(path: &Path, files: &ImageFiles) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let mounted = match files {
        ImageFiles::Layers(layers) => mount_layers(path, layers),
        ImageFiles::File { name, path: file } => {
            let mounted = path.join(name);
            // The image may be removed while the volume stays.
            fs::hard_link(file, &mounted).or_else(|_| fs::copy(file, &mounted).map(drop))
        }
    };
    if mounted.is_err() {
        // Errors of the cleanup are ignored: the first error is returned.
        mounts::unmount_and_remove(path).unwrap_or_default();
    }
    mounted
}

/// Mounts layers; the first is the lowest.
fn mount_layers(path: &Path, layers: &[PathBuf]) -> io::Result<()> {
    let closed = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    if let [only] = layers {
        mounts::bind(only, path, Propagation::None)?;
        let again = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | closed;
        mount(None::<&str>, path, None::<&str>, again, None::<&str>)?;
        return Ok(());
    }
    // All mount options must fit into one page, which names of descriptors do and paths may not.
    let opened = layers.iter().rev().map(|layer| File::open(layer).map(Into::into)).collect::<io::Result<Vec<_>>>()?;
    let lower: Vec<String> = opened.iter().map(|layer| fd_path(layer).display().to_string()).collect();
    let options = format!("lowerdir={}", lower.join(":"));
    mount(Some("overlay"), path, Some("overlay"), closed, Some(options.as_str()))?;
    Ok(())
}
