//! The files of a Wasm container: decides whether it needs a root file system of its own, and prepares it.
//!
//! Most guests need only directories of volumes. Those of images with further files, and of pods that mount single
//! files, get a root file system, which costs a few mounts for each container.

use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

use runtime_contract::Mount;
use runtime_contract::privileges::Privileges;

use crate::protocol::{WasmPlan, WasmRootfs};

/// Prepares the directories of a container whose program has these imports.
pub(super) fn prepare(privileges: Privileges, wasm: &mut WasmPlan, imports: &[String]) -> io::Result<()> {
    let volumes = wasm.mounts.iter().map(|mount| mount.container.as_path());
    let needs_tmp = wasm::needs_tmp(imports, volumes);
    let writable = wasm.rootfs.as_ref().filter(|rootfs| needs_tmp && !rootfs.read_only);
    let writable = writable.map(|rootfs| rootfs.writable.clone());

    prepare_rootfs(privileges, wasm)?;
    if let Some(store) = wasm.own_store().filter(|_| privileges.has_namespaces()) {
        prepare_store(store, wasm.uid)?;
    }

    // A root file system gets its `/tmp` when it is mounted. Without root, a linked file may have taken the path.
    let has_tmp = wasm.rootfs.is_some() || wasm.mounts.iter().any(|mount| mount.container == Path::new(wasm::TMP));
    if let Some(writable) = writable.filter(|_| !has_tmp) {
        wasm.mounts.push(create_tmp(&writable)?);
    }
    Ok(())
}

/// Gives a container's own default store to its worker, whose uid changes with each start. No other process uses it.
fn prepare_store(store: &Path, uid: u32) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(store)?;

    let mut pending = vec![store.to_owned()];
    while let Some(path) = pending.pop() {
        lchown(&path, Some(uid), Some(uid))?;
        if path.symlink_metadata()?.is_dir() {
            for entry in path.read_dir()? {
                pending.push(entry?.path());
            }
        }
    }
    Ok(())
}

/// Creates the `/tmp` of a container without a root file system. It is the container's whole writable layer, so it is
/// measured and removed as such.
fn create_tmp(writable: &Path) -> io::Result<Mount> {
    let directory = writable.join("upper");
    DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    // For the worker's user, who cannot reach it through its parent.
    std::fs::set_permissions(&directory, Permissions::from_mode(0o1777))?;
    Ok(Mount::new(directory, wasm::TMP, false))
}

/// Removes the root file system from the plan if the container does not need it, and otherwise creates its writable
/// layer. Without root, single files are linked into directories of their own instead.
fn prepare_rootfs(privileges: Privileges, wasm: &mut WasmPlan) -> io::Result<()> {
    let WasmPlan { rootfs, mounts, .. } = wasm;
    if let Some(missing) = mounts.iter().find(|mount| !mount.host.exists()) {
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", missing.host.display())));
    }
    let has_files = mounts.iter().any(is_file);
    let has_image_files = |rootfs: &WasmRootfs| !rootfs.layers.is_empty() || !rootfs.volumes.is_empty();
    let Some(mut planned) = rootfs.take().filter(|rootfs| has_image_files(rootfs) || has_files || is_nested(mounts))
    else {
        return Ok(());
    };
    if privileges == Privileges::None {
        return if has_files { link_files(&planned.writable, mounts) } else { Ok(()) };
    }
    if mounts.iter().any(|mount| mount.container == Path::new("/")) {
        // This volume hides the image, and with it the pod's own files.
        planned.mounts.retain(|mount| mounts.contains(mount));
        planned.volumes.clear();
    }
    super::writable_layers::create(&planned.writable)?;
    *rootfs = Some(planned);
    Ok(())
}

fn is_file(mount: &Mount) -> bool {
    !mount.host.is_dir()
}

/// Whether one volume is mounted below another.
fn is_nested(mounts: &[Mount]) -> bool {
    let is_below = |inner: &Mount, outer: &Mount| {
        inner.container != outer.container && inner.container.starts_with(&outer.container)
    };
    mounts.iter().any(|inner| mounts.iter().any(|outer| is_below(inner, outer)))
}

/// Replaces files by directories below `dir` that contain a hard link to each, since a link is the same file and needs
/// no right to mount. Files of one directory share it, and are all read-only if one is.
fn link_files(dir: &Path, mounts: &mut Vec<Mount>) -> io::Result<()> {
    let (files, mut directories): (Vec<Mount>, Vec<Mount>) = mounts.drain(..).partition(is_file);
    let volumes = directories.len();
    for file in files {
        let failed = |cause: &dyn std::fmt::Display| {
            let (host, path) = (file.host.display(), file.container.display());
            io::Error::other(format!("mount the file {host} on {path} without root: {cause}; run `bireme up` as root"))
        };
        let (Some(parent), Some(name)) = (file.container.parent(), file.container.file_name()) else {
            return Err(failed(&"the path names no file"));
        };
        let place = directories.iter().position(|directory| directory.container == parent);
        if place.is_some_and(|place| place < volumes) {
            return Err(failed(&"another volume is mounted on its directory"));
        }
        let place = place.unwrap_or_else(|| {
            let host = dir.join("files").join(directories.len().to_string());
            directories.push(Mount::new(host, parent, false));
            directories.len() - 1
        });
        let directory = &mut directories[place];
        directory.read_only |= file.read_only;
        let link: PathBuf = directory.host.join(name);
        let linked = std::fs::create_dir_all(&directory.host)
            .and_then(|()| file.host.canonicalize())
            .and_then(|source| std::fs::hard_link(source, link));
        linked.map_err(|error| failed(&error))?;
    }
    *mounts = directories;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_linked_into_directories_of_their_own() {
        let dir = tempfile::tempdir().unwrap();
        let host = |name: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, name).unwrap();
            path
        };
        let volume = Mount::new(dir.path(), "/data", false);
        let mut mounts = vec![
            Mount::new(host("a"), "/etc/app/first", true),
            volume.clone(),
            Mount::new(host("b"), "/etc/app/second", false),
            Mount::new(host("c"), "/third", false),
        ];
        link_files(&dir.path().join("state"), &mut mounts).unwrap();
        let found: Vec<_> = mounts.iter().map(|mount| (mount.container.to_str().unwrap(), mount.read_only)).collect();
        assert_eq!(found, [("/data", false), ("/etc/app", true), ("/", false)]);
        assert_eq!(std::fs::read_to_string(mounts[1].host.join("second")).unwrap(), "b");
        std::fs::write(dir.path().join("c"), "changed").unwrap();
        assert_eq!(std::fs::read_to_string(mounts[2].host.join("third")).unwrap(), "changed", "it is the same file");

        let mut inside = vec![volume, Mount::new(host("d"), "/data/d", true)];
        let refused = link_files(&dir.path().join("state"), &mut inside).unwrap_err().to_string();
        assert!(refused.contains("/data/d") && refused.contains("as root"), "{refused}");
    }

    #[test]
    fn volumes_below_others_are_found() {
        let check = |paths: &[&str]| {
            is_nested(&paths.iter().map(|path| Mount::new("/volume", path, false)).collect::<Vec<_>>())
        };
        assert!(check(&["/data/cache", "/data"]));
        assert!(check(&["/", "/data"]));
        assert!(!check(&["/data", "/database"]));
    }
}
