//! Unmounting, deleting and measuring among real mounts. Needs root.

use file_io::file_tree::{clear_directory, remove_tree};

use super::*;

/// Runs a script and then a test in a mount namespace of their own, on a shared mount. `disk PATH` mounts a file system
/// that contains `file`.
fn with_mounts(script: &str, test: impl FnOnce(&Path) + Send) {
    const PRELUDE: &str = r#"mount -t tmpfs --make-shared root "$0"; cd "$0"
        disk() { mkdir -p "$1"; mount -t tmpfs disk "$1"; echo kept > "$1/file"; }"#;
    let dir = tempfile::tempdir().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNS).unwrap();
            make_private(Path::new("/")).unwrap();
            let mut shell = std::process::Command::new("sh");
            assert!(shell.arg("-ec").arg(format!("{PRELUDE}\n{script}")).arg(dir.path()).status().unwrap().success());
            test(dir.path());
        });
    });
}

#[test]
fn unmounting_a_bind_mount_leaves_the_disks_of_the_node_mounted() {
    for script in [
        "disk node/disk; mount --rbind node data/pod/bind",
        "mount --rbind node data/pod/bind; disk node/disk",
        "mount --rbind node/disk data/pod/bind; disk node/disk",
        "touch data/pod/bind/hidden; disk node/disk; mount --rbind node data/pod/bind",
        "mkdir peer; mount --bind data peer; disk node/disk; mount --rbind node data/pod/bind",
        "mount --bind data data; disk node/disk; mount --rbind node data/pod/bind",
    ] {
        with_mounts(&format!("mkdir -p node/disk data/pod/bind; {script}"), |root| {
            unmount_below(&root.join("data/pod")).expect(script);
            remove_tree(root.join("data/pod")).expect(script);
            assert!(root.join("node/disk/file").exists(), "{script}");
        });
    }
}

#[test]
fn no_deletion_crosses_a_mount_point() {
    let script = "mkdir -p outside tree/a/bind tree/b; touch outside/file tree/file tree/b/own; disk tree/disk
        mount --bind outside tree/a/bind; mount --bind outside/file tree/file";
    with_mounts(script, |root| {
        for path in ["tree", "tree/disk", "tree/a/bind", "tree/file"] {
            let error = remove_tree(root.join(path)).unwrap_err();
            assert!(error.to_string().contains("is a mount point"), "{path}: {error}");
        }
        assert_eq!(clear_directory(&root.join("tree")).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        assert!(root.join("tree/a/bind/file").exists() && root.join("tree/disk/file").exists());
        assert!(!root.join("tree/b").exists());

        clear_directory(&root.join("tree/disk")).unwrap();
        assert!(!root.join("tree/disk/file").exists());
    });
}

#[test]
fn mounted_disks_do_not_count_as_usage() {
    with_mounts("disk volume/disk; touch volume/own", |root| {
        assert_eq!(crate::disk::usage_of(&root.join("volume")).unwrap().inodes, 1);
    });
}
