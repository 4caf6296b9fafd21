//! Tests of attacks from runc's security advisories: an image or another container makes the runtime mount, write or
//! open the wrong file, or inspects the runtime's processes.

use std::fs;
use std::os::unix::fs::symlink;

use runtime::linux::{PidNamespace, Stdio, load_default_profile};
use runtime_contract::{APPARMOR_DEFAULT, Mount, Security};

use crate::pod::{Fixture, finish};
use crate::vm;

/// CVE-2025-31133: masked files are covered by the node's `/dev/null`, not by a file of that name in the image.
pub(crate) fn masks_do_not_come_from_the_image() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.image().join("dev")).unwrap();
    symlink("/proc/sysrq-trigger", fixture.image().join("dev/null")).unwrap();
    symlink("/proc/sys/kernel/core_pattern", fixture.image().join("dev/console")).unwrap();
    fixture
        .check("stat -c %F,%t:%T /dev/null /proc/interrupts", "character special file,1:3\ncharacter special file,1:3");
    // CVE-2025-52565: the same for the console, which is bound from the container's own terminals.
    let mut started = fixture.start(&["stat", "-c", "%F,%t:%T", "/dev/console"], Stdio::Terminal).unwrap();
    let console = started.console.take().expect("the master comes back");
    assert_eq!(finish(&started, console).output, "character special file,88:0\r\n");
}

/// CVE-2023-27561, CVE-2023-28642: the image has a link at the mount point of a kernel file system.
pub(crate) fn kernel_file_systems_are_not_mounted_through_links() {
    for name in ["proc", "sys", "dev"] {
        let fixture = Fixture::new();
        symlink("/tmp", fixture.image().join(name)).unwrap();
        let error = fixture.run(&["true"]).unwrap_err().to_string();
        assert!(error.ends_with(&format!("on /{name}: too many symbolic links encountered")), "{error}");
    }
}

/// CVE-2025-52881, CVE-2019-16884: a volume over `/proc` would receive what the runtime writes there to confine the
/// container.
pub(crate) fn mounts_over_proc_are_refused() {
    let mount_at = |path: &str| {
        let mut fixture = Fixture::new();
        let host = fixture.volume("data", "/data", false);
        fixture.mounts.push(Mount::new(host, path, false));
        fixture.run(&["true"]).map(|outcome| outcome.code).map_err(|error| error.to_string())
    };
    for path in ["/proc", "/proc/self/attr", "/proc/sys", "/data/../proc/fs"] {
        let error = mount_at(path).unwrap_err();
        assert!(error.ends_with("operation not permitted"), "{path}: {error}");
    }
    // Control: another mount point is allowed.
    assert_eq!(mount_at("/processes"), Ok(0));
}

/// A container in the node's process namespace cannot inspect our processes, unless it is privileged.
pub(crate) fn the_runtimes_processes_cannot_be_inspected() {
    let mut fixture = Fixture::new();
    fixture.pid_namespace = PidNamespace::Host;
    let pid = std::process::id();
    let script = format!(
        "ls /proc/{pid}/root/etc /proc/{pid}/cwd/ >/dev/null 2>&1 && echo listed; cat /proc/{pid}/maps >/dev/null 2>&1 \
         && echo read; readlink /proc/{pid}/exe; readlink /proc/{pid}/fd/0; test -d /proc/{pid} && echo seen"
    );
    fixture.check(&script, "seen");
    fixture.security = Security { privileged: true, ..Security::default() };
    fixture.check(&format!("readlink /proc/{pid}/exe >/dev/null && echo open"), "open");
}

/// CVE-2022-0492 and similar ones: a container can reach only the files of its own cgroup, and cannot write them.
pub(crate) fn cgroups_of_the_node_cannot_be_changed() {
    let mut fixture = Fixture::new();
    let script = "mkdir /sys/fs/cgroup/x 2>/dev/null && echo made; for o in memory rdma none,name=x; do \
                  mount -t cgroup -o $o x /tmp 2>/dev/null && echo mounted; done; \
                  for f in memory.max cgroup.procs; do echo 1 2>/dev/null > /sys/fs/cgroup/$f && echo written; done; \
                  cat /proc/self/cgroup | grep -vc ':/$'";
    // A container sees its own cgroup as the root, so its path on the node is hidden. (Named trees such as name=systemd
    // belong to the node; there the container has the cgroup of this process.)
    let outcome = fixture.run(&["sh", "-c", script]).unwrap();
    assert!(!["made", "mounted", "written"].iter().any(|word| outcome.output.contains(word)), "{outcome:?}");
    if fixture.group.is_unified() {
        fixture.check("wc -l < /proc/self/cgroup; cat /proc/self/cgroup", "1\n0::/");
        fixture.security = Security { privileged: true, ..Security::default() };
        // Control: a privileged container can create cgroups below its own, and sees none above.
        fixture.check(
            "mkdir /sys/fs/cgroup/x && ls -d /sys/fs/cgroup/x; test -e /sys/fs/cgroup/memory.max && echo own",
            "/sys/fs/cgroup/x\nown",
        );
    }
}

/// `procMount: Unmasked` removes all masks.
pub(crate) fn unmasked_proc_has_no_masked_paths() {
    let mut fixture = Fixture::new();
    fixture.security.unmasked_proc = true;
    fixture.check("test $(wc -c < /proc/interrupts) -gt 0 && echo shown", "shown");
}

/// Our own AppArmor profile confines a container. Without AppArmor it is refused with a reason. The emulated machine has
/// AppArmor, most others that run this do not.
pub(crate) fn the_default_app_armor_profile_confines_containers() {
    let mut fixture = Fixture::new();
    fixture.security.apparmor = Some(APPARMOR_DEFAULT.to_owned());
    let enabled = fs::read_to_string("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with('Y'));
    assert!(enabled || !vm::is_first_process(), "the emulated machine has no AppArmor");
    if !enabled {
        let expected = "AppArmor profile bireme-default: AppArmor is not enabled on the node";
        assert_eq!(fixture.run(&["true"]).unwrap_err().to_string(), expected);
        assert_eq!(load_default_profile().unwrap_err().to_string(), expected);
        return;
    }

    // Another check may have loaded the default profile already.
    let default = fixture.security.apparmor.replace("missing".to_owned());
    let error = fixture.run(&["true"]).unwrap_err().to_string();
    let expected = "AppArmor profile missing: the node has not loaded it, or refuses it: ";
    assert!(error.starts_with(expected), "{error}");

    fixture.security.apparmor = default;
    load_default_profile().unwrap();
    load_default_profile().unwrap();
    let script = "cat /proc/self/attr/current; echo x > /tmp/x && cat /tmp/x; sleep 100 & kill $! && echo killed; \
                  mount -t tmpfs x /tmp 2>/dev/null || echo refused";
    fixture.security.add_capabilities = vec!["SYS_ADMIN".to_owned()];
    fixture.check(script, "bireme-default (enforce)\nx\nkilled\nrefused");
    fixture.security.user = Some(1000);
    fixture.security.no_new_privileges = true;
    fixture.check("cat /proc/self/attr/current", "bireme-default (enforce)");
}
