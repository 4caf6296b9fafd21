//! Tests of volumes and their mount propagation.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use runtime_contract::{Mount, Propagation, Security};

use crate::pod::Fixture;

/// A small file system of the node, which is unmounted when it is dropped.
struct Tmpfs(PathBuf);

impl Tmpfs {
    fn at(path: &Path) -> Self {
        fs::create_dir_all(path).unwrap();
        mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some("size=64k")).unwrap();
        Self(path.to_owned())
    }

    /// Mounts a file system with shared propagation.
    fn shared(path: &Path) -> Self {
        let tmpfs = Self::at(path);
        mount(None::<&str>, path, None::<&str>, MsFlags::MS_SHARED, None::<&str>).unwrap();
        tmpfs
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // A failed check may have left mounts inside.
        umount2(&self.0, MntFlags::MNT_DETACH).ok();
    }
}

/// `readOnly` applies to the volume, `recursiveReadOnly` also to the mounts inside it.
pub(crate) fn read_only_mounts_can_include_submounts() {
    let mut fixture = Fixture::new();
    let volume = fixture.dir.path().join("volume");
    fs::create_dir(&volume).unwrap();
    let _inner = Tmpfs::at(&volume.join("inner"));
    fixture.mounts.push(Mount::new(&volume, "/flat", true));
    fixture.mounts.push(Mount { recursive: true, ..Mount::new(&volume, "/deep", true) });
    let script = "for f in /flat/x /flat/inner/x /deep/x /deep/inner/y; do touch $f 2>/dev/null && echo $f; done";
    fixture.check(script, "/flat/inner/x");
}

/// Such as `/etc/resolv.conf`, which systemd's distributions link to a file of the running system.
pub(crate) fn mounts_on_links_create_what_the_links_name() {
    let mut fixture = Fixture::new();
    let link = |target: &str, path: &str| symlink(target, fixture.image().join(path)).unwrap();
    link("../run/systemd/stub.conf", "etc/resolv.conf");
    link("/usr/share/zone/../zone/UTC", "etc/localtime");
    link("/srv/data", "data");
    link("next", "chain");
    link("../../../outside", "next");
    link("again/x", "loop");
    link("loop", "again");
    let volume = fixture.volume("data", "/data/inner", false);
    fs::write(volume.join("file"), "seen").unwrap();
    let file = volume.join("file");
    fixture.mounts.push(Mount::new(&volume, "/chain", false));
    fixture.mounts.extend(["/etc/resolv.conf", "/etc/localtime"].map(|path| Mount::new(&file, path, true)));
    let files = "/run/systemd/stub.conf /usr/share/zone/UTC /srv/data/inner/file /outside/file /chain/file";
    fixture.check(&format!("cat {files}; readlink /etc/resolv.conf"), "seenseenseenseenseen../run/systemd/stub.conf");
    fixture.mounts.push(Mount::new(&volume, "/loop", false));
    let error = fixture.run(&["true"]).unwrap_err().to_string();
    assert!(error.ends_with("on /loop: too many symbolic links encountered"), "{error}");
}

/// `FROM scratch` and nothing more.
pub(crate) fn an_image_without_layers_runs_the_program_of_a_volume() {
    let mut fixture = Fixture::new();
    fixture.mounts.push(Mount::new(fixture.image().join("bin"), "/bin", true));
    fixture.lowers.clear();
    fixture.check("echo new > /file; ls /", "bin\ndev\nfile\nproc\nsys");
}

/// All values of `mountPropagation`, in both directions.
pub(crate) fn later_mounts_propagate_as_configured() {
    let check = |propagation, seen_inside: &str, seen_outside: bool| {
        let mut fixture = Fixture::new();
        let volume = fixture.dir.path().join("volume");
        let _shared = Tmpfs::shared(&volume);
        for name in ["from-node", "from-container"] {
            fs::create_dir(volume.join(name)).unwrap();
        }
        fixture.security = Security { privileged: true, ..Security::default() };
        fixture.mounts.push(Mount { propagation, ..Mount::new(&volume, "/volume", false) });
        let script = "mount -t tmpfs x /volume/from-container && echo inside > /volume/from-container/file; \
                      until test -e /volume/go; do sleep 0.02; done; cat /volume/from-node/file 2>/dev/null || echo nothing";
        let (reader, stdio) = crate::pod::pipes();
        let started = fixture.start(&["sh", "-c", script], stdio).unwrap();
        let later = Tmpfs::at(&volume.join("from-node"));
        fs::write(volume.join("from-node/file"), "of the node\n").unwrap();
        fs::write(volume.join("go"), "").unwrap();
        assert_eq!(crate::pod::finish(&started, reader).output.trim_end(), seen_inside, "{propagation:?}");
        assert_eq!(volume.join("from-container/file").exists(), seen_outside, "{propagation:?}");
        drop(later);
        if seen_outside {
            umount2(&volume.join("from-container"), MntFlags::MNT_DETACH).unwrap();
        }
    };
    check(Propagation::None, "nothing", false);
    check(Propagation::HostToContainer, "of the node", false);
    check(Propagation::Bidirectional, "of the node", true);
}
