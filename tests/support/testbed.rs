//! A control plane whose members have network namespaces of their own, joined by a bridge in that of the test's thread.

use std::process::{Child, Command, Stdio};

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};

use super::control_plane::{ControlPlane, Member};
use super::images::write_busybox;
use super::netns::Netns;
use super::wait;

/// Members in network namespaces, between which packets can be dropped.
#[derive(Debug)]
pub(crate) struct Testbed {
    // Dropped first: its members run in the machines.
    pub(crate) control_plane: ControlPlane,
    machines: Vec<Machine>,
}

/// A network namespace, held by the process in it.
#[derive(Debug)]
struct Machine {
    holder: Child,
    /// Last byte of its address.
    host: u8,
}

#[track_caller]
pub(super) fn run(command: &str) {
    let words: Vec<&str> = command.split(' ').collect();
    let output = Command::new(words[0]).args(&words[1..]).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

/// Address of the test's thread, at which machines reach its servers.
pub(crate) const GATEWAY: &str = "10.0.0.254";
/// Name of the image that [`Testbed::import_busybox`] imports.
pub(super) const BUSYBOX_IMAGE: &str = "busybox:test";

impl Testbed {
    /// Starts a cluster. The calling thread and the processes that it starts from now on get their own network namespace.
    pub(crate) fn new(members: usize) -> Self {
        Self::start(members, |member, _| member)
    }

    /// The same, where each member runs a node too: `node0`, `node1` and so on.
    pub(crate) fn with_nodes(members: usize) -> Self {
        Self::start(members, |member, nth| member.with_node(&format!("node{nth}")))
    }

    /// The same with one member, which has these settings.
    pub(crate) fn configured(settings: &str) -> Self {
        Self::start(1, |member, _| member.with_node("node0").with_settings(settings))
    }

    /// The network namespace of a machine.
    pub(crate) fn netns(&self, nth: usize) -> Netns {
        Netns(format!("/proc/{}/ns/net", self.machines[nth].holder.id()).into())
    }

    /// The same, with members that `prepare` has changed.
    pub(crate) fn start(members: usize, prepare: impl Fn(Member, usize) -> Member) -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace needs root");
        // Without its own MAC address, a bridge takes that of a port, and changes it when ports come and go.
        for command in [
            "set lo up",
            "add br0 address 02:00:00:00:00:fe type bridge",
            "addr add 10.0.0.254/24 dev br0",
            "set br0 up",
        ] {
            let object = if command.starts_with("addr") { "" } else { "link " };
            run(&format!("ip {object}{command}"));
        }
        let machines: Vec<Machine> = (0..members).map(Machine::new).collect();
        let members = machines.iter().enumerate().map(|(nth, machine)| {
            let launcher = machine.launcher();
            let member =
                Member::launched_by(&launcher.each_ref().map(String::as_str), format!("{}:6443", machine.address()));
            prepare(member, nth)
        });
        Self { control_plane: ControlPlane::start(members.collect()), machines }
    }

    /// Imports an image with busybox on all nodes; returns its name.
    pub(crate) fn import_busybox(&self) -> &'static str {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("busybox.tar");
        write_busybox(&file, BUSYBOX_IMAGE);
        self.control_plane.members[0].import_image(&file, &[]);
        BUSYBOX_IMAGE
    }

    /// Adds a machine without a member; returns its index and the command that runs others on it.
    pub(crate) fn add_machine(&mut self) -> (usize, [String; 2]) {
        let nth = self.machines.len();
        let machine = Machine::new(nth);
        let launcher = machine.launcher();
        self.machines.push(machine);
        (nth, launcher)
    }

    /// Last byte of a machine's address.
    pub(crate) fn host(&self, nth: usize) -> u8 {
        self.machines[nth].host
    }

    /// IP address of a machine.
    pub(crate) fn address(&self, nth: usize) -> String {
        self.machines[nth].address()
    }

    /// The command that runs others on a machine.
    pub(crate) fn launcher(&self, nth: usize) -> [String; 2] {
        self.machines[nth].launcher()
    }

    /// Disconnects a machine, so that its peers do not even learn that their connections have ended.
    pub(crate) fn unplug(nth: usize) {
        run(&format!("ip link delete port{nth}"));
    }

    /// Gives an unplugged machine a fresh network namespace, with an address that ends in `host`.
    pub(crate) fn boot(&mut self, nth: usize, host: u8) {
        self.machines[nth] = Machine::at(nth, host);
    }

    /// Drops all packets that `receiver` gets from `sender`.
    pub(crate) fn block(&self, receiver: usize, sender: usize) {
        self.netns(receiver).run(&format!("nft add element inet chaos blocked {{ {} }}", self.address(sender)));
    }

    /// Drops all packets that a machine gets from the others, and with `both_ways` also those that it sends to them. The
    /// test's own connections stay.
    pub(crate) fn isolate(&self, nth: usize, both_ways: bool) {
        let others = (0..self.machines.len()).filter(|other| *other != nth).map(|other| self.address(other));
        let others = format!("{{ {} }}", others.collect::<Vec<_>>().join(", "));
        let chain = |hook: &str, field: &str| {
            format!(
                " ; add chain inet cut {hook} {{ type filter hook {hook} priority 0 ; }} ; add rule inet cut {hook} ip {field} {others} drop"
            )
        };
        let outgoing = if both_ways { chain("output", "daddr") } else { String::new() };
        self.netns(nth).run(&format!("nft add table inet cut{}{outgoing}", chain("input", "saddr")));
    }

    /// Undoes [`Testbed::isolate`].
    pub(crate) fn reconnect(&self, nth: usize) {
        self.netns(nth).run("nft delete table inet cut");
    }
}

impl Machine {
    /// The command that runs others in the namespace.
    fn launcher(&self) -> [String; 2] {
        ["nsenter".into(), format!("--net=/proc/{}/ns/net", self.holder.id())]
    }

    fn address(&self) -> String {
        format!("10.0.0.{}", self.host)
    }

    fn new(nth: usize) -> Self {
        Self::at(nth, u8::try_from(nth + 1).unwrap())
    }

    fn at(nth: usize, host: u8) -> Self {
        let holder =
            Command::new("unshare").args(["--net", "sleep", "infinity"]).stdout(Stdio::null()).spawn().unwrap();
        let this = Self { holder, host };
        let id = this.holder.id();
        let own = std::fs::read_link("/proc/thread-self/ns/net").unwrap();
        let moved = || std::fs::read_link(format!("/proc/{id}/ns/net")).is_ok_and(|namespace| namespace != own);
        wait::poll(wait::LIMIT, || moved().then_some(())).expect("the machine has a network namespace");
        // The MAC address follows from the IP address, so that the ARP caches of other machines stay valid.
        run(&format!("ip link add port{nth} type veth peer name eth0 address 02:00:00:00:00:{host:02x} netns {id}"));
        run(&format!("ip link set port{nth} master br0 up"));
        let run_inside = |command: &str| run(&format!("nsenter --net=/proc/{id}/ns/net {command}"));
        run_inside("ip link set lo up");
        run_inside("ip link set eth0 up");
        run_inside(&format!("ip addr add {}/24 dev eth0", this.address()));
        run_inside(&format!("ip route add default via {GATEWAY}"));
        run_inside("nft add table inet chaos");
        run_inside("nft add set inet chaos blocked { type ipv4_addr ; }");
        run_inside("nft add chain inet chaos in { type filter hook input priority 0 ; }");
        run_inside("nft add rule inet chaos in ip saddr @blocked drop");
        this
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let id = nix::unistd::Pid::from_raw(i32::try_from(self.holder.id()).unwrap());
        kill(id, Signal::SIGKILL).unwrap();
        self.holder.wait().unwrap();
    }
}
