//! A cluster adapts to its machine: the addresses and MTU of its interfaces, its kernel settings and its service manager.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use crate::support::control_plane::Member;
use crate::support::kernel::Process;
use crate::support::recorded_events::wait_for_event;
use crate::support::testbed::Testbed;
use crate::support::wait::{self, LIMIT};
use crate::support::{BIREME, objects};

const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
/// Number of the capability that lowering `oom_score_adj` needs (capabilities(7)).
const CAP_SYS_RESOURCE: u32 = 24;

#[test]
fn a_control_plane_node_with_two_interfaces_adapts_to_its_machine() {
    let mut testbed = Testbed::new(1);
    let (nth, [nsenter, namespace]) = testbed.add_machine();
    let netns = testbed.netns(nth);
    for command in [
        "ip link set eth0 mtu 1400",
        "ip link add wan up type veth peer name uplink",
        "ip link set uplink up",
        "ip addr add 198.51.100.2/24 dev wan",
        "ip route replace default via 198.51.100.1",
    ] {
        netns.run(command);
    }

    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(LIMIT)).unwrap();
    let launcher = [&*nsenter, &*namespace, "env", &format!("NOTIFY_SOCKET={}", socket.display())];
    let member = Member::launched_by(&launcher, "0.0.0.0:6443".to_owned()).with_node("second");
    testbed.control_plane.join(member.with_settings("tlsSANs: [old.example.com]"));

    let mut message = [0; 64];
    let length = systemd.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"READY=1\n");
    check_processes(&testbed.control_plane.members[1]);

    // The address is that towards the cluster, and stays the same without `--join`.
    let members = testbed
        .control_plane
        .wait_for_members(|members| members.len() == 2 && members.iter().all(|member| member["role"] != "learner"));
    assert!(members.iter().any(|member| member["address"] == "10.0.0.2:6443"), "{members:?}");
    testbed.control_plane.members[1].stop();
    testbed.control_plane.members[1].start(&["--tls-san", "new.example.com,203.0.113.9"]);

    let kubectl = testbed.control_plane.members[0].kubectl();
    let connect = |name: &str| {
        kubectl.run(&["--server=https://10.0.0.2:6443", "--tls-server-name", name, "get", "--raw", "/version"])
    };
    for name in ["new.example.com", "203.0.113.9", "10.0.0.2"] {
        assert!(wait::poll(LIMIT, || connect(name).code.filter(|code| *code == 0)).is_some(), "{}", connect(name));
    }
    assert!(connect("old.example.com").expect_failure(1).contains("not old.example.com"));

    let data = testbed.control_plane.members[1].data();
    let certs = testbed.control_plane.members[1].bireme(&["certs", "--data-dir", data.to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&certs.stdout).contains("CN=bireme-server "), "{certs:?}");

    kubectl.wait_for_field("node/second", ".spec.podCIDR", LIMIT, |range| !range.is_empty()).unwrap();
    let image = testbed.import_busybox();
    let script = "cat /sys/class/net/eth0/mtu /proc/self/oom_score_adj | xargs > /dev/termination-log";
    let container = format!("{{name: main, image: '{image}', command: [/bin/sh, -c, '{script}']}}");
    kubectl.create(&objects::pod("probe", &[&container], &["restartPolicy: Never"]));
    let result = ".status.containerStatuses[0].state.terminated.message";
    kubectl.wait_for_field("pod/probe", result, LIMIT, |message| message.trim() == "1350 1000").unwrap();
    assert_eq!(objects::field(&kubectl, "pod/probe", ".status.hostIP"), "10.0.0.2");

    netns.enter(|| fs::write(FORWARDING, "0").unwrap());
    let events = wait_for_event(&kubectl, "second", "net.ipv4.ip_forward=0");
    assert!(events.contains("Warning SysctlRestored "), "{events}");
    assert_eq!(netns.enter(|| fs::read_to_string(FORWARDING).unwrap()), "1\n");
}

/// Checks what the server and the agent have inherited from `up`.
fn check_processes(member: &Member) {
    let read = |process: Process, file: &str| fs::read_to_string(format!("/proc/{}/{file}", process.0)).unwrap();
    let test = Process(nix::unistd::getpid().as_raw());
    let may_protect = u64::from_str_radix(&test.status("CapEff"), 16).unwrap() >> CAP_SYS_RESOURCE & 1 == 1;
    let score = |process| read(process, "oom_score_adj").trim().parse::<i32>().unwrap();

    for process in [Process(member.server().as_raw()), member.agent()] {
        assert!(!read(process, "environ").contains("NOTIFY_SOCKET"));
        assert!(score(process) <= if may_protect { -999 } else { score(test) }, "{}", process.command());
    }
}

#[test]
fn an_address_that_the_machine_lacks_is_refused_before_anything_is_created() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut up = Command::new("unshare");
    let output =
        up.args(["--net", BIREME, "up", "--node-ip", "203.0.113.9", "--data-dir"]).arg(&data).output().unwrap();

    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("does not have the address 203.0.113.9"), "{error}");
    assert!(!data.exists());
}
