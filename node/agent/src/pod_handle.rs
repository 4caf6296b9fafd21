//! Handle to a pod's worker: signals to it, and the pod's state that others may read.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use parking_lot::{Mutex, MutexGuard};
use runtime_contract::{Container, ContainerId};
use tokio::sync::Notify;

use crate::termination::Termination;

/// A signal to a pod's worker. Signals may be repeated and come late.
#[derive(Clone, Debug)]
pub(crate) enum PodSignal {
    /// A container exited.
    ContainerExited(Container),
    /// The sandbox's shim died.
    SandboxLost,
    /// The node terminates the pod.
    Terminate(Termination),
    /// The mirror pod of this static pod changed.
    MirrorChanged,
    /// An object that a volume of the pod shows has changed.
    VolumeSourceChanged,
    /// The result of a probe changed.
    ProbeChanged(ContainerId, ProbeChange),
}

/// New result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeChange {
    /// The startup probe succeeded.
    Started,
    /// The readiness probe succeeds or fails.
    Ready(bool),
    /// The named probe failed as often as it may.
    Failed(&'static str),
}

/// Paths of a container's logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogFiles {
    /// Log of the latest container.
    pub current: Option<PathBuf>,
    /// Whether that container still runs.
    pub running: bool,
    /// Log of the container before it.
    pub previous: Option<PathBuf>,
}

/// Handle to a pod's worker.
#[derive(Debug)]
pub(crate) struct PodHandle {
    pod: Mutex<Arc<Pod>>,
    gone: AtomicBool,
    cleaned_up: AtomicBool,
    signals: Mutex<Vec<PodSignal>>,
    /// By container name.
    logs: Mutex<Box<[(String, LogFiles)]>>,
    wake: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl PodHandle {
    /// The handle of a new pod.
    pub(crate) fn new(pod: Arc<Pod>) -> Self {
        Self {
            pod: Mutex::new(pod),
            gone: AtomicBool::new(false),
            cleaned_up: AtomicBool::new(false),
            signals: Mutex::default(),
            logs: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// The pod's latest version.
    pub(crate) fn pod(&self) -> Arc<Pod> {
        Arc::clone(&lock(&self.pod))
    }

    /// Sets a new version of the pod.
    pub(crate) fn set_pod(&self, pod: Arc<Pod>) {
        *lock(&self.pod) = pod;
        self.wake.notify_one();
    }

    /// Records that the API no longer has the pod.
    pub(crate) fn set_gone(&self) {
        self.gone.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Whether the API no longer has the pod.
    pub(crate) fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Acquire)
    }

    /// Records that the pod's sandbox was stopped and its volumes were removed.
    pub(crate) fn set_cleaned_up(&self) {
        self.cleaned_up.store(true, Ordering::Release);
    }

    /// Whether the pod's sandbox was stopped and its volumes were removed.
    pub(crate) fn is_cleaned_up(&self) -> bool {
        self.cleaned_up.load(Ordering::Acquire)
    }

    /// Whether the pod is being deleted, or is gone.
    pub(crate) fn is_terminating(&self) -> bool {
        self.is_gone() || self.pod().metadata.deletion_timestamp.is_some()
    }

    /// Whether nothing of the pod will run any more, as far as the API knows.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_gone() || pod::has_ended(&self.pod())
    }

    /// Sends a signal to the worker.
    pub(crate) fn send(&self, signal: PodSignal) {
        lock(&self.signals).push(signal);
        self.wake.notify_one();
    }

    /// Makes the worker observe the node and plan again.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Takes all signals.
    pub(crate) fn take_signals(&self) -> Vec<PodSignal> {
        std::mem::take(&mut *lock(&self.signals))
    }

    /// Waits for the next change or signal.
    pub(crate) async fn notified(&self) {
        self.wake.notified().await;
    }

    /// Sets the paths of the logs.
    pub(crate) fn set_logs(&self, logs: Box<[(String, LogFiles)]>) {
        *lock(&self.logs) = logs;
    }

    /// Paths of a container's logs.
    pub(crate) fn logs(&self, container: &str) -> Option<LogFiles> {
        lock(&self.logs).iter().find(|(name, _)| name == container).map(|(_, files)| files.clone())
    }
}
