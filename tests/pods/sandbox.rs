//! Sandbox settings of pods (sysctls, seccomp, mounts, shared namespaces, users), and the kubelet's messages when they fail.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use crate::support::cluster::Cluster;
use crate::support::fixture::Shared;
use crate::support::images::Images;
use crate::support::kernel::{self, Process};
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, TIMEOUT, field};
use crate::support::recorded_events::wait_for_event;
use crate::support::wait::{self, LIMIT};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use registry_client::image_builder::{ImageFile, linux_image};
use registry_client::manifest::ProcessConfig;

const WAITING: &str = ".status.containerStatuses[0].state.waiting";
const TERMINATED: &str = ".status.containerStatuses[0].state.terminated";
const NEVER: &str = "restartPolicy: Never";

/// A cluster whose node allows two unsafe sysctls.
#[derive(Debug)]
struct Fixture {
    // Dropped before the registry that it pulls from.
    cluster: Cluster,
    images: Images,
}

fn fixture() -> Arc<Fixture> {
    static FIXTURE: Shared<Fixture> = Shared::new();
    FIXTURE.get(|| {
        let images = Images::serve();
        let cluster = Cluster::configured(|_| "allowedUnsafeSysctls: ['kernel.msg*', net.core.somaxconn]\n".to_owned());
        Fixture { cluster, images }
    })
}

impl Fixture {
    fn kubectl(&self) -> Kubectl {
        self.cluster.kubectl()
    }

    /// Creates a pod whose only container runs a shell script.
    fn create(&self, name: &str, script: &str, container: &str, fields: &[&str]) {
        self.create_from_image(
            name,
            &self.images.busybox(),
            &format!("args: [sh, -c, '{script}'], {container}"),
            fields,
        );
    }

    fn create_from_image(&self, name: &str, image: &str, container: &str, fields: &[&str]) {
        let container = format!("{{name: main, image: '{image}', {container}}}");
        objects::create(&self.kubectl(), &objects::pod(name, &[&container], fields));
    }

    /// Runs a script to its end and checks its log.
    #[track_caller]
    fn check_output(&self, name: &str, script: &str, container: &str, fields: &[&str], expected: &str) {
        let fields: Vec<&str> = fields.iter().copied().chain([NEVER]).collect();
        self.create(name, script, container, &fields);
        let has_ended = |phase: &str| matches!(phase, "Succeeded" | "Failed");
        objects::wait_for_field_where(
            &self.cluster,
            &self.kubectl(),
            &format!("pod/{name}"),
            ".status.phase",
            has_ended,
        );
        assert_eq!(self.kubectl().ok(&["logs", name]), expected, "{name}");
        self.delete(name);
    }

    /// Waits for a reason and its message in the container's state.
    #[track_caller]
    fn check_failure(&self, name: &str, state: &str, reason: &str, message: &str) {
        let pod = format!("pod/{name}");
        let (path, expected) = (format!("{state}['reason','message']"), format!("{reason} {message}"));
        objects::wait_for_field(&self.cluster, &self.kubectl(), &pod, &path, &expected);
        self.delete(name);
    }

    #[track_caller]
    fn delete(&self, name: &str) {
        self.kubectl().ok(&["delete", "pod", name, TIMEOUT]);
    }

    /// Name of a pod in the kubelet's messages.
    fn full_name(&self, name: &str) -> String {
        format!("{name}_default({})", field(&self.kubectl(), &format!("pod/{name}"), ".metadata.uid"))
    }

    /// Publishes busybox with another file and a user; returns the reference.
    fn image(&self, name: &str, user: Option<&str>, path: &str, mode: u32, content: &[u8]) -> String {
        let busybox = fs::read("/bin/busybox").unwrap();
        let file = |path: &str, mode, content: &[u8]| ImageFile { path: path.into(), mode, content: content.to_vec() };
        let files = [file("bin/busybox", 0o755, &busybox), file("bin/sh", 0o755, &busybox), file(path, mode, content)];
        let process = ProcessConfig { user: user.map(str::to_owned), ..ProcessConfig::default() };
        self.images.publish(name, &linux_image(&self.images.blobs, &files, process).unwrap())
    }
}

#[test]
fn allowed_sysctls_are_set() {
    let fixture = fixture();
    let sysctls = "securityContext: {sysctls: [{name: kernel.msgmax, value: \"5432\"}, {name: net.core.somaxconn, \
                   value: \"77\"}, {name: net.ipv4.tcp_syncookies, value: \"0\"}]}";
    let script = "cd /proc/sys; cat kernel/msgmax net/core/somaxconn net/ipv4/tcp_syncookies";
    fixture.check_output("tuned", script, "", &[sysctls], "5432\n77\n0\n");
}

#[test]
fn a_pod_in_a_user_namespace_can_administer_its_network() {
    let fixture = fixture();
    let script = "ip addr add 10.9.8.7/32 dev lo && ip link set eth0 mtu 1300 && cat /sys/class/net/eth0/mtu; \
                  ping -c 1 -W 60 127.0.0.1 >/dev/null && echo answered; cat /proc/sys/net/ipv4/ip_unprivileged_port_start";
    let rights = "securityContext: {capabilities: {add: [NET_ADMIN]}}";
    fixture.check_output("mapped", script, rights, &["hostUsers: false"], "1300\nanswered\n0\n");
    // Without the capability it cannot.
    let script = "ip link set eth0 mtu 1300 2>/dev/null || echo refused";
    fixture.check_output("unmapped", script, "", &["hostUsers: false"], "refused\n");
}

#[test]
fn a_seccomp_profile_of_the_node_is_applied_or_reported_as_missing() {
    let fixture = fixture();
    let root = PathBuf::from("/var/lib/kubelet/seccomp");
    fs::create_dir_all(&root).unwrap();
    let folder = tempfile::Builder::new().prefix("bireme-test-").tempdir_in(&root).unwrap();
    let name = folder.path().file_name().unwrap().to_str().unwrap();
    let profile = r#"{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["mkdir","mkdirat"],"action":"SCMP_ACT_ERRNO","errnoRet":28}]}"#;
    fs::write(folder.path().join("no-mkdir.json"), profile).unwrap();
    fs::write(folder.path().join("broken.json"), "{").unwrap();
    let with = |file: &str| {
        format!("securityContext: {{seccompProfile: {{type: Localhost, localhostProfile: {name}/{file}.json}}}}")
    };
    let words = "mkdir: can't create directory '/x': No space left on device\n";
    fixture.check_output("profiled", "mkdir /x 2>&1", &with("no-mkdir"), &[], words);
    fixture.create("unprofiled", "true", &with("missing"), &[]);
    let path = folder.path().join("missing.json");
    let message = format!("cannot load seccomp profile {path:?}: open {}: no such file or directory", path.display());
    fixture.check_failure("unprofiled", WAITING, "CreateContainerError", &message);
    fixture.create("misprofiled", "true", &with("broken"), &[]);
    let path = folder.path().join("broken.json");
    let message = format!("decoding seccomp profile failed {path:?}: EOF while parsing an object at line 1 column 1");
    fixture.check_failure("misprofiled", WAITING, "CreateContainerError", &message);
}

#[test]
fn mounts_are_read_only_and_propagated_as_requested() {
    let fixture = fixture();
    let volume = fixture.cluster.folder().join("volume");
    fs::create_dir_all(&volume).unwrap();
    mount(Some("tmpfs"), &volume, Some("tmpfs"), MsFlags::empty(), Some("size=64k")).unwrap();
    mount(None::<&str>, &volume, None::<&str>, MsFlags::MS_SHARED, None::<&str>).unwrap();
    fs::create_dir(volume.join("inner")).unwrap();
    mount(Some("tmpfs"), &volume.join("inner"), Some("tmpfs"), MsFlags::empty(), Some("size=64k")).unwrap();
    let volumes =
        format!("volumes: [{{name: v, hostPath: {{path: {}}}}}, {{name: e, emptyDir: {{}}}}]", volume.display());
    let mounts = "volumeMounts: [{name: v, mountPath: /flat, readOnly: true}, \
                  {name: v, mountPath: /deep, readOnly: true, recursiveReadOnly: Enabled}, \
                  {name: v, mountPath: /later, mountPropagation: HostToContainer}]";
    let script = "for f in /flat/x /flat/inner/x /deep/x /deep/inner/y; do touch $f 2>/dev/null && echo $f; done; \
                  until cat /later/again/file 2>/dev/null; do sleep 0.05; done; sleep 1000";
    fixture.create("mounting", script, mounts, &[&volumes]);
    objects::wait_for_field(&fixture.cluster, &fixture.kubectl(), "pod/mounting", ".status.phase", "Running");
    let again = volume.join("again");
    fs::create_dir(&again).unwrap();
    mount(Some("tmpfs"), &again, Some("tmpfs"), MsFlags::empty(), Some("size=64k")).unwrap();
    fs::write(again.join("file"), "mounted later\n").unwrap();
    let expected = "/flat/inner/x\nmounted later\n";
    let seen = wait::poll(LIMIT, || Some(fixture.kubectl().ok(&["logs", "mounting"])).filter(|log| log == expected));
    let mounts =
        field(&fixture.kubectl(), "pod/mounting", ".status.containerStatuses[0].volumeMounts[*].recursiveReadOnly");
    fixture.delete("mounting");
    for path in [again, volume.join("inner"), volume] {
        umount2(&path, MntFlags::MNT_DETACH).unwrap();
    }
    assert_eq!(seen.as_deref(), Some(expected));
    assert_eq!(mounts, "Disabled Enabled Disabled");
}

#[test]
fn containers_share_process_and_ipc_namespaces_on_request() {
    let fixture = fixture();
    let busybox = fixture.images.busybox();
    let first = format!("{{name: first, image: '{busybox}', args: [sh, -c, 'sleep 4321']}}");
    let second = format!(
        "{{name: second, image: '{busybox}', args: [sh, -c, 'until ps | grep -q \"sleep 432[1]\"; do sleep 0.1; done; \
         echo seen; sleep 1000']}}"
    );
    let fields = ["shareProcessNamespace: true", "hostIPC: true"];
    objects::create(&fixture.kubectl(), &objects::pod("sharing", &[&first, &second], &fields));
    let log = wait::poll(LIMIT, || {
        let output = fixture.kubectl().run(&["logs", "sharing", "-c", "second"]);
        (output.stdout == "seen\n").then_some(())
    });
    assert!(log.is_some(), "{}", fixture.cluster.logs());
    let uid = field(&fixture.kubectl(), "pod/sharing", ".metadata.uid");
    let group = kernel::pod_cgroup(fixture.cluster.instance(), &uid).unwrap();
    let id = ".status.containerStatuses[0].containerID";
    let id =
        objects::wait_for_field_where(&fixture.cluster, &fixture.kubectl(), "pod/sharing", id, |id| !id.is_empty());
    let processes = kernel::processes(&format!("{group}/{}", id.trim_start_matches("bireme://")));
    let own = Process(i32::try_from(std::process::id()).unwrap());
    assert_eq!(processes[0].namespace("ipc"), own.namespace("ipc"));
    fixture.delete("sharing");
}

#[test]
fn containers_that_would_run_as_root_are_refused_by_run_as_non_root() {
    let fixture = fixture();
    let passwd = b"web:x:33:33::/:/bin/sh\n";
    let plain = fixture.image("plain", None, "etc/passwd", 0o644, passwd);
    let named = fixture.image("named", Some("web"), "etc/passwd", 0o644, passwd);
    let numbered = fixture.image("numbered", Some("33:44"), "etc/passwd", 0o644, passwd);
    let ghost = fixture.image("ghost", Some("ghost"), "etc/passwd", 0o644, passwd);
    let run = |script: &str| format!("command: [sh, -c, '{script}']");
    let non_root = "securityContext: {runAsNonRoot: true}";
    let check = |name: &str, image: &str, fields: &str, message: &dyn Fn(&str) -> String| {
        fixture.create_from_image(name, image, &run("true"), &[fields]);
        let message = message(&fixture.full_name(name));
        fixture.check_failure(name, WAITING, "CreateContainerConfigError", &message);
    };
    check("rooted", &plain, non_root, &|pod| {
        format!("container has runAsNonRoot and image will run as root (pod: \"{pod}\", container: main)")
    });
    check("asked", &numbered, "securityContext: {runAsNonRoot: true, runAsUser: 0}", &|pod| {
        format!("container's runAsUser breaks non-root policy (pod: \"{pod}\", container: main)")
    });
    check("called", &named, non_root, &|pod| {
        format!(
            "container has runAsNonRoot and image has non-numeric user (web), cannot verify user is non-root \
             (pod: \"{pod}\", container: main)"
        )
    });
    fixture.create_from_image("counted", &numbered, &run("id -u; id -g"), &[non_root, NEVER]);
    objects::wait_for_field(&fixture.cluster, &fixture.kubectl(), "pod/counted", ".status.phase", "Succeeded");
    assert_eq!(fixture.kubectl().ok(&["logs", "counted"]), "33\n44\n");
    let user = ["get", "pod", "counted", "-o", "jsonpath={.status.containerStatuses[0].user.linux}"];
    assert_eq!(fixture.kubectl().ok(&user), r#"{"gid":44,"supplementalGroups":[44],"uid":33}"#);
    fixture.delete("counted");
    // It is known while the container runs, too.
    fixture.create_from_image(
        "counted",
        &numbered,
        &run("sleep 1000"),
        &[non_root, "terminationGracePeriodSeconds: 1"],
    );
    objects::wait_for_field(&fixture.cluster, &fixture.kubectl(), "pod/counted", ".status.phase", "Running");
    assert_eq!(fixture.kubectl().ok(&user), r#"{"gid":44,"supplementalGroups":[44],"uid":33}"#);
    fixture.delete("counted");
    fixture.create_from_image("haunted", &ghost, &run("true"), &[NEVER]);
    let message = "unable to find user ghost: no matching entries in passwd file";
    fixture.check_failure("haunted", TERMINATED, "StartError", message);
}

#[test]
fn a_program_that_cannot_run_is_reported_with_the_reason() {
    let fixture = fixture();
    // An ELF header of an architecture that does not exist (`e_machine` 0xf3f3, elf(5)).
    let mut foreign = fs::read("/bin/busybox").unwrap();
    foreign.truncate(4096);
    foreign[18..20].copy_from_slice(&[0xf3, 0xf3]);
    let check = |name: &str, mode, content: &[u8], command: &str, message: &str| {
        let image = fixture.image(name, None, "bin/program", mode, content);
        fixture.create_from_image(name, &image, &format!("command: ['{command}']"), &[NEVER]);
        fixture.check_failure(name, TERMINATED, "StartError", message);
    };
    check("foreign", 0o755, &foreign, "/bin/program", "exec: \"/bin/program\": exec format error");
    foreign[18..20].copy_from_slice(&[243, 0]);
    let host = registry_client::manifest::host_architecture();
    let message = format!(
        "exec: \"/bin/program\": exec format error: the program is for linux/riscv64, but this node is linux/{host}; \
         use an image for linux/{host}, or select a node with the label kubernetes.io/arch=riscv64"
    );
    check("riscv", 0o755, &foreign, "/bin/program", &message);
    check("closed", 0o644, b"#!/bin/sh\n", "/bin/program", "exec: \"/bin/program\": permission denied");
    check("absent", 0o755, b"", "nothing", "exec: \"nothing\": executable file not found in $PATH");
    check("folder", 0o755, b"", "/bin", "exec: \"/bin\": is a directory");
    check("bare", 0o755, b"#!/no/such/shell\n", "/bin/program", "exec: \"/bin/program\": no such file or directory");
}

#[test]
fn termination_messages_are_read_from_any_path() {
    let fixture = fixture();
    let check = |name: &str, path: &str, script: &str, expected: &str| {
        let volumes = "volumes: [{name: v, emptyDir: {}}]";
        let container = format!("terminationMessagePath: '{path}', volumeMounts: [{{name: v, mountPath: /data}}]");
        fixture.create(name, script, &container, &[NEVER, volumes]);
        objects::wait_for_field(
            &fixture.cluster,
            &fixture.kubectl(),
            &format!("pod/{name}"),
            ".status.phase",
            "Succeeded",
        );
        let words = field(&fixture.kubectl(), &format!("pod/{name}"), &format!("{TERMINATED}.message"));
        assert_eq!(words, expected, "{path}");
        fixture.delete(name);
    };
    check("inside", "/data/words", "echo -n bye > /data/words", "bye");
    check("relative", "made/for/words", "echo -n bye > /made/for/words", "bye");
    check("silent", "/dev/termination-log", "true", "");
    check("replaced", "/tmp/words", "rm /tmp/words 2>/dev/null || echo -n kept > /tmp/words", "kept");
}

/// The answers of Kubernetes 1.34 with containerd. Differences that have a reason are not asked for: devices are bound one
/// by one, a seccomp filter is loaded by default, every pod may use ping and low ports, and masked paths depend on the
/// kernel.
#[test]
fn a_container_has_the_surroundings_that_kubernetes_gives_it() {
    const QUESTIONS: [&str; 8] = [
        "env | cut -d= -f1 | grep -v KUBERNETES_ | sort | xargs",
        "id; umask; pwd; cat /proc/self/oom_score_adj; readlink /proc/self/fd/0",
        "grep -E \"^(Groups|Cap...|NoNewPrivs|SigBlk|SigIgn):\" /proc/self/status | xargs",
        "cut -d\" \" -f5,6 /proc/self/mountinfo | grep -E \"^/(sys|dev/(mqueue|pts|shm)|proc(/(bus|fs|irq|sys))?) \" | sort",
        "df -k /dev/shm | tail -n 1 | xargs | cut -d\" \" -f1,2",
        "stat -c \"%A %n\" /dev/* | grep -v ^l",
        "cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max 2>/dev/null",
        "cat /etc/hostname; head -n 7 /etc/hosts",
    ];
    const ANSWERS: &str = "\
HOME HOSTNAME PATH PWD SHLVL
uid=0 gid=0 groups=0
0022
/
999
/dev/null
Groups: 0 SigBlk: 0000000000000000 SigIgn: 0000000000000000 CapInh: 0000000000000000 CapPrm: 00000000a80425fb \
CapEff: 00000000a80425fb CapBnd: 00000000a80425fb CapAmb: 0000000000000000 NoNewPrivs: 0
/dev/mqueue rw,nosuid,nodev,noexec,relatime
/dev/pts rw,nosuid,noexec,relatime
/dev/shm rw,nosuid,nodev,noexec,relatime
/proc rw,nosuid,nodev,noexec,relatime
/proc/bus ro,nosuid,nodev,noexec,relatime
/proc/fs ro,nosuid,nodev,noexec,relatime
/proc/irq ro,nosuid,nodev,noexec,relatime
/proc/sys ro,nosuid,nodev,noexec,relatime
/sys ro,nosuid,nodev,noexec,relatime
shm 65536
crw-rw-rw- /dev/full
drwxrwxrwt /dev/mqueue
crw-rw-rw- /dev/null
drwxr-xr-x /dev/pts
crw-rw-rw- /dev/random
drwxrwxrwt /dev/shm
-rw-rw-rw- /dev/termination-log
crw-rw-rw- /dev/tty
crw-rw-rw- /dev/urandom
crw-rw-rw- /dev/zero
67108864
surrounded
# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";
    let limits = "resources: {requests: {memory: 0}, limits: {memory: 64Mi}}";
    fixture().check_output("surrounded", &QUESTIONS.join("; "), limits, &[], ANSWERS);
}

#[test]
fn containers_of_a_pod_share_memory_and_the_nodes_names() {
    let fixture = fixture();
    let busybox = fixture.images.busybox();
    let container =
        |name: &str, script: &str| format!("{{name: {name}, image: '{busybox}', args: [sh, -c, '{script}']}}");
    let writer = container(
        "writer",
        "echo hello > /dev/shm/word; test $(cat /proc/self/oom_score_adj) -le 0 && echo kept; sleep 1000",
    );
    let reader = container("reader", "until cat /dev/shm/word 2>/dev/null; do sleep 0.05; done; grep -c . /etc/hosts");
    let fields = ["hostNetwork: true", "priorityClassName: system-node-critical", NEVER];
    objects::create(&fixture.kubectl(), &objects::pod("close", &[&writer, &reader], &fields));
    let ended = ".status.containerStatuses[?(@.name==\"reader\")].state.terminated.reason";
    objects::wait_for_field(&fixture.cluster, &fixture.kubectl(), "pod/close", ended, "Completed");
    let lines = fs::read_to_string("/etc/hosts").unwrap().lines().filter(|line| !line.is_empty()).count();
    assert_eq!(fixture.kubectl().ok(&["logs", "close", "-c", "reader"]), format!("hello\n{}\n", lines + 1));
    let written = wait::poll(LIMIT, || {
        Some(fixture.kubectl().ok(&["logs", "close", "-c", "writer"])).filter(|log| !log.is_empty())
    });
    assert_eq!(written.as_deref(), Some("kept\n"));
    fixture.delete("close");
}

#[test]
fn a_runtime_class_selects_a_sandbox_that_the_node_has() {
    let fixture = fixture();
    let kubectl = fixture.kubectl();
    let class = |name: &str, handler: &str| {
        format!("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {{name: {name}}}\nhandler: {handler}\n")
    };
    objects::create(
        &kubectl,
        &format!("{}---\n{}---\n{}", class("gvisor", "runsc"), class("web", "wasm"), class("usual", "runc")),
    );
    let busybox = format!("{{name: main, image: '{}', args: [sh, -c, 'echo runs']}}", fixture.images.busybox());
    let refused = kubectl
        .run_with(&["create", "-f", "-"], &objects::pod("guarded", &[&busybox], &["runtimeClassName: strong-sandbox"]));
    let expected = "pods \"guarded\" is forbidden: pod rejected: RuntimeClass \"strong-sandbox\" not found";
    assert!(refused.stderr.contains(expected), "{refused:?}");

    objects::create(&kubectl, &objects::pod("guarded", &[&busybox], &["runtimeClassName: gvisor"]));
    let message = "Failed to create pod sandbox: failed to get sandbox runtime: no runtime for \"runsc\" is configured";
    wait_for_event(&kubectl, "guarded", &format!("FailedCreatePodSandBox {message}"));
    assert_eq!(field(&kubectl, "pod/guarded", ".status.phase"), "Pending");
    fixture.delete("guarded");

    fixture.check_output("ordinary", "echo runs", "", &["runtimeClassName: usual"], "runs\n");
    // The class demands the Wasm sandbox, which cannot run a Linux image.
    objects::create(&kubectl, &objects::pod("mismatched", &[&busybox], &["runtimeClassName: web"]));
    let reason = format!("{WAITING}.reason");
    let has_failed = |reason: &str| matches!(reason, "CreateContainerError" | "ErrImagePull" | "ImagePullBackOff");
    objects::wait_for_field_where(&fixture.cluster, &kubectl, "pod/mismatched", &reason, has_failed);
    fixture.delete("mismatched");
    kubectl.ok(&["delete", "runtimeclass", "gvisor", "web", "usual"]);
}
