//! Volumes that an image declares (`VOLUME` of a Dockerfile). Each container gets its own, beside its writable layer, and
//! they end with it.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use runtime_contract::Mount;

use super::plan::PlanInput;
use crate::linux::copy_image_directories;

/// File systems of the kernel. Images with systemd declare a volume there, which would hide their cgroups.
const KERNEL_FILE_SYSTEMS: [&str; 2] = ["/proc", "/sys"];

/// Returns the directory of a container's volumes; `writable` is that of its writable layer.
pub(super) fn directory(writable: &Path) -> PathBuf {
    writable.join("volumes")
}

/// Returns the mounts of the volumes, except where the pod mounts something itself.
pub(super) fn mounts(input: &PlanInput<'_>) -> Vec<Mount> {
    let directory = directory(&input.writable);
    let absolute = |path: &PathBuf| Path::new("/").join(path).components().collect::<PathBuf>();
    let paths = input.image.process.volumes.keys().map(absolute);
    let is_free = |path: &PathBuf| {
        path.parent().is_some()
            && !KERNEL_FILE_SYSTEMS.iter().any(|kernel| path.starts_with(kernel))
            && input.config.mounts.iter().all(|mount| mount.container != *path)
    };
    let volume = |(at, path): (usize, PathBuf)| Mount::new(directory.join(at.to_string()), path, false);
    paths.filter(is_free).enumerate().map(volume).collect()
}

/// Creates the volumes among a container's mounts, with the files that the image's layers, the lowest first, have there.
pub(super) fn create(mounts: &[Mount], layers: &[PathBuf], writable: &Path) -> io::Result<()> {
    let directory = directory(writable);
    let volumes = mounts.iter().filter(|mount| mount.host.starts_with(&directory));
    let volumes: Vec<(&Path, &Path)> = volumes.map(|mount| (mount.container.as_path(), mount.host.as_path())).collect();
    if volumes.is_empty() {
        return Ok(());
    }
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o755);
    volumes.iter().try_for_each(|(_, host)| builder.create(host))?;
    let lowers: Vec<PathBuf> = layers.iter().rev().cloned().collect();
    copy_image_directories(&lowers, &writable.join("merged"), &volumes)
}
