//! Network namespaces of pods and machines, in which tests open sockets.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use nix::sched::{CloneFlags, setns};

use super::kernel::Process;
use super::kubectl::Kubectl;
use super::objects::field;
use super::rootless;

/// A network namespace, by a file that refers to it.
#[derive(Clone, Debug)]
pub(crate) struct Netns(pub(super) PathBuf);

impl Netns {
    /// The namespace of a running pod.
    #[track_caller]
    pub(crate) fn of_pod(kubectl: &Kubectl, pod: &str) -> Self {
        let uid = field(kubectl, &format!("pod/{pod}"), ".metadata.uid");
        if rootless::user().is_some() {
            let data = kubectl.kubeconfig.with_file_name("data");
            return Self(format!("{}/root{}/run/network/netns/{uid}", rootless::holder(&data), data.display()).into());
        }
        let instances = fs::read_dir("/run/bireme").unwrap().flatten();
        let mut pins = instances.map(|instance| instance.path().join("network/netns").join(&uid));
        Self(pins.find(|pin| pin.exists()).unwrap_or_else(|| panic!("{pod} has no network namespace")))
    }

    /// The namespace of the calling thread.
    pub(crate) fn of_thread() -> Self {
        Self(format!("/proc/self/task/{}/ns/net", nix::unistd::gettid()).into())
    }

    /// The running processes in the namespace that have a name.
    pub(crate) fn processes(&self, name: &str) -> Vec<Process> {
        let inode = fs::metadata(&self.0).unwrap().ino();
        let all = fs::read_dir("/proc").unwrap().flatten().filter(|entry| {
            fs::read_to_string(entry.path().join("comm")).is_ok_and(|comm| comm.trim_end() == name)
                && fs::metadata(entry.path().join("ns/net")).is_ok_and(|namespace| namespace.ino() == inode)
        });
        all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Process).collect()
    }

    /// Calls a function in the namespace. Sockets that it returns stay there.
    pub(crate) fn enter<T: Send>(&self, function: impl FnOnce() -> T + Send) -> T {
        let within = || {
            setns(File::open(&self.0).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
            function()
        };
        std::thread::scope(|scope| scope.spawn(within).join().unwrap())
    }

    /// Runs a command in the namespace; its words are separated by spaces.
    #[track_caller]
    pub(crate) fn run(&self, command: &str) {
        self.enter(|| super::testbed::run(command));
    }
}
