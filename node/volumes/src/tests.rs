//! Volumes on a real file system. Needs root, for tmpfs and bind mounts.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, symlink};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use runtime_contract::{ImageFiles, Propagation};

use super::payload::FileContent;
use super::*;

fn files(secret: bool, files: &[(&str, &str)]) -> VolumeSetup {
    let content = |text: &str| FileContent { bytes: text.as_bytes().to_vec(), mode: 0o640, owner: None };
    let payload: BTreeMap<_, _> = files.iter().map(|(path, text)| ((*path).to_owned(), content(text))).collect();
    VolumeSetup {
        name: "v".to_owned(),
        source: VolumeSource::Files { parts: Vec::new(), mode: 0o644, secret },
        payload,
    }
}

fn mount_request(sub_path: &str) -> MountRequest {
    MountRequest {
        volume: "v".to_owned(),
        path: "/v".to_owned(),
        sub_path: sub_path.to_owned(),
        read_only: false,
        recursive: false,
        propagation: Propagation::None,
    }
}

#[test]
fn changed_files_are_exchanged_all_at_once() {
    assert!(nix::unistd::geteuid().is_root(), "mounting tmpfs needs root");
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path().join("pod"), None);
    let at = dir.path().join("pod/volumes/v");
    volumes.prepare(&[files(true, &[("a", "1"), ("d/b", "2")])], "one").unwrap();
    assert_eq!(fs::read_to_string(at.join("d/b")).unwrap(), "2");
    assert_eq!(fs::metadata(at.join("a")).unwrap().permissions().mode() & 0o777, 0o640);
    volumes.prepare(&[files(true, &[("a", "1"), ("d/b", "2")])], "two").unwrap();
    assert_eq!(fs::read_link(at.join("..data")).unwrap(), Path::new("..one"), "nothing changed, nothing was written");
    volumes.prepare(&[files(true, &[("a", "3")])], "three").unwrap();
    assert_eq!(fs::read_to_string(at.join("a")).unwrap(), "3");
    assert!(!at.join("d").exists() && !at.join("..one").exists());
    volumes.remove_pod().unwrap();
    assert!(!dir.path().join("pod").exists());
}

#[test]
fn an_interrupted_exchange_of_files_is_completed() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path().to_owned(), None);
    let at = dir.path().join("volumes/v");
    let setups = [files(false, &[("new", "1")])];
    volumes.prepare(&setups, "two").unwrap();

    // The state right after `..data` was exchanged.
    fs::rename(at.join("new"), at.join("old")).unwrap();
    fs::create_dir(at.join("..one")).unwrap();

    volumes.prepare(&setups, "three").unwrap();
    let mut names: Vec<_> = fs::read_dir(&at).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["..data", "..two", "new"]);
    assert_eq!(fs::read_to_string(at.join("new")).unwrap(), "1");
}

/// Leaves the volume `v` as an agent does that dies after the first steps of its creation.
fn interrupt_creation(volumes: &Volumes, first_steps: impl FnOnce(&Path)) {
    let interrupted = volumes.create_marked("v", || {
        fs::create_dir(volumes.path("v"))?;
        first_steps(&volumes.path("v"));
        Err(io::ErrorKind::Interrupted.into())
    });
    assert_eq!(interrupted.unwrap_err().kind(), io::ErrorKind::Interrupted);
}

#[test]
fn an_interrupted_empty_dir_gets_its_permissions_once() {
    assert!(nix::unistd::geteuid().is_root(), "mounting tmpfs needs root");
    for medium in [Medium::Disk, Medium::Memory] {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("pod"), Some(FsGroup { id: 2000, only_on_mismatch: false }));
        let source = VolumeSource::EmptyDir { medium, limit: None, mode: 0o777 };
        let setups = [VolumeSetup { name: "v".to_owned(), source, payload: BTreeMap::new() }];
        interrupt_creation(&volumes, |path| assert!(medium == Medium::Disk || mounts::tmpfs(path, None).unwrap()));

        volumes.prepare(&setups, "one").unwrap();
        let completed = ownership_of(&volumes.path("v"));

        // Like a database, which makes its directory private.
        fs::set_permissions(volumes.path("v"), Permissions::from_mode(0o700)).unwrap();
        volumes.prepare(&setups, "two").unwrap();
        let refreshed = ownership_of(&volumes.path("v"));

        volumes.remove_pod().unwrap();
        assert_eq!([completed, refreshed], [(0o2777, 0, 2000), (0o700, 0, 2000)], "{medium:?}");
    }
}

#[test]
fn an_interrupted_image_volume_is_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path().join("pod"), None);
    let artifact = dir.path().join("artifact");
    fs::write(&artifact, "complete").unwrap();
    interrupt_creation(&volumes, |path| fs::write(path.join("a.wasm"), "comp").unwrap());
    assert!(!volumes.has_files("v"));

    let source = VolumeSource::Image(Some(ImageFiles::File { name: "a.wasm".to_owned(), path: artifact }));
    volumes.prepare(&[VolumeSetup { name: "v".to_owned(), source, payload: BTreeMap::new() }], "one").unwrap();
    assert!(volumes.has_files("v"));
    assert_eq!(fs::read_to_string(volumes.path("v").join("a.wasm")).unwrap(), "complete");
}

/// Mode, owner and group of a file.
fn ownership_of(path: &Path) -> (u32, u32, u32) {
    let metadata = fs::metadata(path).unwrap();
    (metadata.mode() & 0o7777, metadata.uid(), metadata.gid())
}

fn token_volume(token: &str) -> [VolumeSetup; 1] {
    let content = |text: &str| FileContent { bytes: text.as_bytes().to_vec(), mode: 0o644, owner: None };
    let parts = vec![Projection::Token { path: "t/token".to_owned(), audience: String::new(), seconds: 3600 }];
    let payload = [("t/token".to_owned(), content(token)), ("ca.crt".to_owned(), content("ca"))].into();
    [VolumeSetup { name: "v".to_owned(), source: VolumeSource::Files { parts, mode: 0o644, secret: false }, payload }]
}

/// The expected values are those of kubelet 1.34.
#[test]
fn a_token_is_private_to_the_user_or_group_of_its_pod() {
    assert!(nix::unistd::geteuid().is_root(), "giving files away needs root");
    for (user, group, expected) in [
        (None, None, (0o644, 0, 0)),
        (Some(0), None, (0o600, 0, 0)),
        (Some(1000), None, (0o600, 1000, 0)),
        (None, Some(2000), (0o640, 0, 2000)),
        (Some(1000), Some(2000), (0o640, 1000, 2000)),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let fs_group = group.map(|id| FsGroup { id, only_on_mismatch: false });
        let volumes = Volumes::new(dir.path().to_owned(), fs_group).with_user(user);
        let at = dir.path().join("volumes/v");
        for token in ["first", "refreshed"] {
            volumes.prepare(&token_volume(token), token).unwrap();
            assert_eq!(ownership_of(&at.join("t/token")), expected, "{token}");
            assert_eq!(ownership_of(&at.join("ca.crt")), (0o644, 0, expected.2));
            assert_eq!(ownership_of(&at.join("t")), (group.map_or(0o755, |_| 0o2755), 0, expected.2));
        }
    }
}

#[test]
fn a_token_that_a_wasm_container_mounts_stays_readable() {
    assert!(nix::unistd::geteuid().is_root(), "giving files away needs root");
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path().to_owned(), None).with_user(Some(1000));
    let mode = || ownership_of(&dir.path().join("volumes/v/t/token")).0;
    volumes.prepare(&token_volume("first"), "one").unwrap();
    volumes.share_tokens(&token_volume(""), &[]).unwrap();
    assert_eq!(mode(), 0o600);

    volumes.share_tokens(&token_volume(""), &[mount_request("")]).unwrap();
    assert_eq!(mode(), 0o644);
    volumes.prepare(&token_volume("refreshed"), "two").unwrap();
    assert_eq!(mode(), 0o644);
}

#[test]
fn a_new_sub_path_passes_the_group_on() {
    assert!(nix::unistd::geteuid().is_root(), "bind mounts need root");
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path().join("pod"), Some(FsGroup { id: 2000, only_on_mismatch: false }));
    let source = VolumeSource::EmptyDir { medium: Medium::Disk, limit: None, mode: 0o777 };
    let setups = [VolumeSetup { name: "v".to_owned(), source, payload: BTreeMap::new() }];
    volumes.prepare(&setups, "one").unwrap();
    let mounts = volumes.mounts(&setups, "c", &[mount_request("a/b")]).unwrap();
    let created = ownership_of(&mounts[0].host);
    volumes.remove_pod().unwrap();
    assert_eq!(created, (0o2777, 0, 2000));
}

#[test]
fn mount_points_are_created_only_in_the_nearest_volume() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path().to_owned(), None);
    let source = VolumeSource::EmptyDir { medium: Medium::Disk, limit: None, mode: 0o777 };
    let setups = [files(false, &[("a", "1")]), VolumeSetup { name: "e".to_owned(), source, payload: BTreeMap::new() }];
    volumes.prepare(&setups, "one").unwrap();

    let inner = |path: &str| MountRequest { volume: "e".to_owned(), path: path.to_owned(), ..mount_request("") };
    let paths = ["/v/x/y/", "/v/x/y/z", "v/relative", "/v/../outside", "/vv"];
    let requests: Vec<_> = paths.map(inner).into_iter().chain([mount_request("")]).collect();
    volumes.mounts(&setups, "c", &requests).unwrap();

    let names = |path: &str| {
        let entries = fs::read_dir(dir.path().join("volumes").join(path)).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names.join(" ")
    };
    assert_eq!(["", "v", "v/x", "v/x/y", "e"].map(names), ["e v", "..data ..one a relative x", "y", "", ""]);
}

#[test]
fn a_full_disk_keeps_the_old_files() {
    const ATTEMPTS_MAX: usize = 600;
    assert!(nix::unistd::geteuid().is_root(), "mounting tmpfs needs root");
    let disk = tempfile::tempdir().unwrap();
    mounts::tmpfs(disk.path(), Some(64 << 10)).unwrap();
    let volumes = Volumes::new(disk.path().join("pod"), None);
    let at = disk.path().join("pod/volumes/v");
    volumes.prepare(&[files(false, &[("a", "1")])], "one").unwrap();
    let refused = volumes.prepare(&[files(false, &[("a", &"x".repeat(256 << 10))])], "two").unwrap_err();
    assert!(refused.to_string().contains("No space left on device"), "{refused}");
    assert_eq!(fs::read_to_string(at.join("a")).unwrap(), "1");
    assert!(!at.join("..two").exists(), "a partial write is left");

    // A process that another test is starting may still have the removed file open, which keeps its space in use.
    for attempt in 1.. {
        let Err(error) = volumes.prepare(&[files(false, &[("a", "3")])], "three") else { break };
        assert!(attempt < ATTEMPTS_MAX, "{error}");
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(fs::read_to_string(at.join("a")).unwrap(), "3");
    runtime_contract::mount_table::unmount_below(disk.path()).unwrap();
}

#[test]
fn a_sub_path_never_leaves_its_volume() {
    assert!(nix::unistd::geteuid().is_root(), "bind mounts need root");
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path().join("pod"), None);
    let setup = VolumeSetup {
        name: "v".to_owned(),
        source: VolumeSource::EmptyDir { medium: Medium::Disk, limit: None, mode: 0o777 },
        payload: BTreeMap::new(),
    };
    let setups = [setup];
    volumes.prepare(&setups, "one").unwrap();
    let at = dir.path().join("pod/volumes/v");
    symlink("/etc", at.join("out")).unwrap();
    assert!(
        volumes.mounts(&setups, "c", &[mount_request("out/cron.d")]).is_err(),
        "a link out of the volume is refused"
    );
    let mounts = volumes.mounts(&setups, "c", &[mount_request("new/dir")]).unwrap();
    fs::write(mounts[0].host.join("f"), "x").unwrap();
    assert_eq!(fs::read_to_string(at.join("new/dir/f")).unwrap(), "x");
    let mode = fs::metadata(at.join("new/dir")).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o777, "everybody who may write to the volume may write there");
    volumes.remove_pod().unwrap();
    assert!(Path::new("/etc/passwd").exists() && !dir.path().join("pod").exists());
}

/// CVE-2017-1002101, CVE-2021-25741: a container exchanges a directory of its volume with a link while another one
/// starts.
#[test]
fn a_sub_path_that_is_replaced_meanwhile_never_shows_the_node() {
    const STARTS: usize = 200;
    /// More than a busy machine needs until a start has met an exchange, and another none.
    const STARTS_MAX: usize = 20_000;
    assert!(nix::unistd::geteuid().is_root(), "bind mounts need root");
    let dir = tempfile::tempdir().unwrap();
    let outside = dir.path().join("outside");
    fs::create_dir_all(outside.join("below")).unwrap();
    fs::write(outside.join("below/secret"), "of the node").unwrap();
    let volumes = Volumes::new(dir.path().join("pod"), None);
    let source = VolumeSource::EmptyDir { medium: Medium::Disk, limit: None, mode: 0o777 };
    let setups = [VolumeSetup { name: "v".to_owned(), source, payload: BTreeMap::new() }];
    volumes.prepare(&setups, "one").unwrap();
    let at = dir.path().join("pod/volumes/v");
    fs::create_dir_all(at.join("turn/below")).unwrap();
    symlink(&outside, at.join("link")).unwrap();
    let over = AtomicBool::new(false);
    let mut mounted = 0;
    let mut refused = 0;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // At every pace: a start that takes longer than the directory stays is always refused.
            for pause in (0..100).cycle().take_while(|_| !over.load(Ordering::Relaxed)) {
                renameat2(AT_FDCWD, &at.join("turn"), AT_FDCWD, &at.join("link"), RenameFlags::RENAME_EXCHANGE)
                    .unwrap();
                std::thread::sleep(std::time::Duration::from_micros(pause * 20));
            }
        });
        for start in 0..STARTS_MAX {
            if start >= STARTS && mounted > 0 && refused > 0 {
                break;
            }
            match volumes.mounts(&setups, "c", &[mount_request("turn/below")]) {
                Ok(mounts) => {
                    mounted += 1;
                    assert!(!mounts[0].host.join("secret").exists(), "the node is shown in a container");
                }
                Err(_) => refused += 1,
            }
        }
        over.store(true, Ordering::Relaxed);
    });
    assert!(mounted > 0 && refused > 0, "no race was run: {mounted} shown, {refused} refused");
    assert_eq!(fs::read_dir(outside.join("below")).unwrap().count(), 1, "something was created on the node");
    volumes.remove_pod().unwrap();
    assert!(outside.join("below/secret").exists());
}

#[test]
fn a_sub_path_follows_absolute_links_inside_its_volume() {
    let dir = tempfile::tempdir().unwrap();
    let at = |path: &str| dir.path().join(path);
    fs::create_dir_all(at("volume/releases/2")).unwrap();
    symlink(at("volume/releases/2"), at("volume/current")).unwrap();
    symlink(at("volume"), at("volume/top")).unwrap();
    symlink(at("volume/.."), at("volume/out")).unwrap();

    sub_path::open_below(&at("volume"), Path::new("top/current/new"), IfMissing::Create).unwrap();
    assert!(at("volume/releases/2/new").is_dir());
    assert!(sub_path::open_below(&at("volume"), Path::new("out/new"), IfMissing::Create).is_err());
    assert!(!at("new").exists());
}

/// Prepares the `local` volume `disk` in a directory for a new pod with this `fsGroup`.
fn start_with_group(dir: &Path, id: u32, read_only: bool) -> Result<Volumes, VolumeError> {
    let object = serde_json::json!({"metadata": {"name": "pv"}, "spec": {"local": {"path": dir.join("disk")}}});
    let backing = backing::Backing::of(&api::storage::Volume::of(&object), "node")?;
    let source = VolumeSource::Persistent(LocalPersistentVolume::new(backing, read_only));
    let volumes = Volumes::new(dir.join(format!("pods/{id}")), Some(FsGroup { id, only_on_mismatch: false }));
    volumes.prepare(&[VolumeSetup { name: "v".to_owned(), source, payload: BTreeMap::new() }], "one")?;
    Ok(volumes)
}

#[test]
fn only_the_first_writer_of_a_volume_changes_its_group() {
    assert!(nix::unistd::geteuid().is_root(), "giving files away needs root");
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("disk/key");
    fs::create_dir(dir.path().join("disk")).unwrap();
    fs::write(&key, "secret").unwrap();

    let first = start_with_group(dir.path(), 1000, false).unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    start_with_group(dir.path(), 2000, false).unwrap().remove_pod().unwrap();
    first.remove().unwrap();
    start_with_group(dir.path(), 3000, true).unwrap().remove_pod().unwrap();
    assert_eq!(ownership_of(&key), (0o600, 0, 1000));

    start_with_group(dir.path(), 4000, false).unwrap();
    assert_eq!(ownership_of(&key), (0o660, 0, 4000));
}

#[test]
fn a_file_whose_group_cannot_be_changed_is_skipped() {
    assert!(nix::unistd::geteuid().is_root(), "mounting tmpfs needs root");
    let dir = tempfile::tempdir().unwrap();
    let snapshot = dir.path().join("disk/snapshot");
    fs::create_dir_all(&snapshot).unwrap();
    nix::mount::mount(Some("tmpfs"), &snapshot, Some("tmpfs"), nix::mount::MsFlags::MS_RDONLY, None::<&str>).unwrap();

    let started = start_with_group(dir.path(), 1000, false);
    mounts::unmount_and_remove(&snapshot).unwrap();
    started.unwrap();
    assert_eq!(ownership_of(&dir.path().join("disk")).2, 1000);
}

#[test]
fn a_sub_path_that_an_image_lacks_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::new(dir.path().to_owned(), None);
    fs::create_dir_all(volumes.path("v").join("etc")).unwrap();
    let setups = [VolumeSetup { name: "v".to_owned(), source: VolumeSource::Image(None), payload: Payload::new() }];

    let error = volumes.mounts(&setups, "c", &[mount_request("etc/none")]).unwrap_err().to_string();
    assert_eq!(error, r#"ImageVolumeMountFailed: subPath "etc/none" does not exist in the image of volume "v""#);
    volumes.mounts(&setups, "c", &[mount_request("etc")]).unwrap();
    volumes.remove().unwrap();
}
