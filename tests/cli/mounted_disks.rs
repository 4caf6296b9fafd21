//! Commands that clean up leave the disks of an administrator mounted, with their files.

use std::process::Command;

use crate::support::{BIREME, repository};

/// Runs a script in a temporary directory and a mount namespace of its own. `disk PATH` mounts a directory that contains
/// `file`. A bind mount is the hardest kind to recognize, because it has the device number of its parent.
#[track_caller]
fn run(script: &str) {
    const PRELUDE: &str = r#"disk() { d=$(mktemp -dp .); touch "$d/file"; mkdir -p "$1"; mount --bind "$d" "$1"; }"#;
    let folder = tempfile::tempdir().unwrap();
    let mut shell = Command::new("unshare");
    shell.args(["--mount", "sh", "-exc", &format!("{PRELUDE}\n{script}")]).current_dir(folder.path());
    let output =
        shell.env("BIREME", BIREME).env("POSTRM", repository("xtask/packaging/debian/postrm")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn down_unmounts_only_the_volumes_of_pods() {
    run(r#"for path in /run /var/lib; do disk "$path"; done
        disks='. node/pods node/pods/pods node/runtime node/runtime/containers node/runtime/images node/volumes/a'
        for path in $disks node/pods/pods/uid/subpaths/main/0; do disk "data/$path"; done
        id=$(tr -dc bcdfghjklmnpqrstvwxz < /dev/urandom | head -c 6)
        printf '{"version": 1, "instance": "%s", "slot": 63}' "$id" > data/place.json
        unshare --net "$BIREME" down --data-dir data
        for path in $disks; do test -e "data/$path/file"; done
        test ! -e data/node/pods/pods/uid/subpaths/main/0/file"#);
}

#[test]
fn purging_the_package_keeps_mounted_disks() {
    run(r#"for path in /run /run/bireme/covered /run /var/lib /etc; do disk "$path"; done
        disk '/var/lib/bireme/node/.a disk'
        disk /etc/bireme
        mkdir -p /var/lib/bireme/server/store /var/lib/bireme/node/.own /run/bireme/own
        sh "$POSTRM" purge
        test -e '/var/lib/bireme/node/.a disk/file'
        test -e /etc/bireme/file
        for path in /var/lib/bireme/server /var/lib/bireme/node/.own /run/bireme; do test ! -e "$path"; done"#);
}
