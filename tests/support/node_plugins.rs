//! Runs a plugin of the node in the test's process, and records its calls.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use node_plugins::{Code, Routes, Status};
use tokio::runtime::Runtime;

use super::cluster::Cluster;
use super::wait::{self, LIMIT};

/// Returns the directory that stands for `/var/lib/kubelet`.
pub(crate) fn kubelet_dir(cluster: &Cluster) -> PathBuf {
    cluster.data().join("node/pods/kubelet")
}

/// A gRPC server, which stops and removes its socket when it is dropped.
pub(crate) struct PluginServer {
    pub(crate) runtime: Runtime,
    socket: PathBuf,
}

impl PluginServer {
    pub(crate) fn start(socket: &Path, routes: Routes) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = wait::until_ok(|| runtime.block_on(async { node_plugins::bind(socket) }));
        runtime.spawn(node_plugins::serve(listener, routes));
        Self { runtime, socket: socket.to_owned() }
    }
}

impl Drop for PluginServer {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.socket));
    }
}

/// A misbehaviour of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// It fails without an effect.
    Fail(Code),
    /// It waits until the fault is removed.
    Hang,
    /// It succeeds without an effect.
    Lie,
}

/// The calls that a plugin has received, as `METHOD SUBJECT`, and the faults of further ones.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    received: Mutex<Vec<String>>,
    faults: Mutex<BTreeMap<String, Fault>>,
}

impl Calls {
    /// Records a call, and returns whether it should have its effect.
    pub(crate) async fn begin(&self, method: &str, subject: &str) -> Result<bool, Status> {
        let call = format!("{method} {subject}");
        self.received.lock().unwrap().push(call.clone());
        loop {
            let fault = self.faults.lock().unwrap().get(&call).copied();
            match fault {
                None => return Ok(true),
                Some(Fault::Lie) => return Ok(false),
                Some(Fault::Fail(code)) => return Err(Status::new(code, "injected")),
                Some(Fault::Hang) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    pub(crate) fn inject(&self, call: &str, fault: Fault) {
        self.faults.lock().unwrap().insert(call.to_owned(), fault);
    }

    pub(crate) fn repair(&self, call: &str) {
        self.faults.lock().unwrap().remove(call);
    }

    /// Removes and returns the methods that were called for a subject.
    pub(crate) fn take(&self, subject: &str) -> String {
        let mut received = self.received.lock().unwrap();
        let taken: Vec<String> = received.extract_if(.., |call| call.split_once(' ').unwrap().1 == subject).collect();
        taken.iter().map(|call| call.split_once(' ').unwrap().0).collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, call: &str, times: usize) {
        let count = || self.received.lock().unwrap().iter().filter(|received| *received == call).count();
        assert!(wait::poll(LIMIT, || (count() >= times).then_some(())).is_some(), "no call {call}: {self:?}");
    }
}
