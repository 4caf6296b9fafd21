//! The process of one Wasm container, from its fork in the shim to the call into crate `wasm`.
//!
//! Before it runs any code of a guest, it is in its container's cgroup, in the pod's namespaces, in a mount namespace
//! with only its volumes and the resolver's files, has the pod's own unprivileged uid and no capabilities or a way to
//! gain any, and has its own seccomp filter. `runAsUser` does not change that uid, because the uid separates tenants
//! here. Groups (`fsGroup`) are set, so that volumes work.
//!
//! Without root only the guest's sandbox and the filter confine it: it has the node's user and namespaces, and ends
//! with its shim.

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nix::sched::CloneFlags;
use nix::unistd::Pid;
use runtime_contract::default_store::Location;
use runtime_contract::privileges::Privileges;
use runtime_contract::{Mount, SandboxConfig};
use std_ext::error_chain;
use wasm::{CallAnswer, ExitReason, FromWorker, Link, ToWorker, WasmMetrics, WorkerExit};

use crate::cgroup::Cgroup;
use crate::layout::PodDir;
use crate::linux::worker_root::BindMount;
use crate::protocol::{StartPlan, WasmPlan};
use crate::sys::{self, Fork};

mod confine;
mod directories;
pub(crate) mod filter;
pub(crate) mod shared;

use confine::Confinement;
pub(crate) use directories::GuestDirectories;

/// Most results that are read at a time: as many as a worker has calls, plus those that were cancelled meanwhile.
const ANSWERS_LIMIT: usize = 64;

/// Directory of a Spin application's files in a worker's root.
const SPIN_FILES: &str = "/spin";

/// Directory of a container's own default store in a worker's root.
const OWN_STORE: &str = "/store";

/// A worker's own standard streams.
#[derive(Debug)]
pub(crate) struct WorkerStdio {
    pub(crate) stdin: OwnedFd,
    pub(crate) stdout: OwnedFd,
    pub(crate) stderr: OwnedFd,
}

/// Parameters of a new worker.
#[derive(Debug)]
pub(crate) struct WorkerLaunch<'a> {
    pub(crate) privileges: Privileges,
    pub(crate) plan: &'a StartPlan,
    pub(crate) wasm: &'a WasmPlan,
    pub(crate) pod: &'a PodDir,
    pub(crate) sandbox: &'a SandboxConfig,
    pub(crate) group: &'a Cgroup,
    /// Directories of a container with a root file system; others are mounted in the worker's root.
    pub(crate) directories: Option<&'a GuestDirectories>,
}

/// The shim's connection to a worker, and the messages that it has received.
#[derive(Debug)]
pub(crate) struct WorkerHandle {
    link: Option<Link>,
    ready: bool,
    exit: Option<WorkerExit>,
    answers: Vec<(u64, CallAnswer)>,
    metrics: Option<Box<WasmMetrics>>,
    next_call: u64,
}

impl WorkerHandle {
    fn new(link: Link) -> WorkerHandle {
        WorkerHandle { link: Some(link), ready: false, exit: None, answers: Vec::new(), metrics: None, next_call: 0 }
    }

    /// Returns the descriptor to poll; `None` after the worker has closed the connection.
    pub(crate) fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.link.as_ref().map(AsFd::as_fd)
    }

    /// Reads the available messages without blocking.
    pub(crate) fn read(&mut self) {
        while let Some(link) = &self.link {
            match link.receive() {
                Ok(Some(FromWorker::Ready)) => self.ready = true,
                Ok(Some(FromWorker::End(exit))) => self.exit = Some(exit),
                Ok(Some(FromWorker::Figures(metrics))) => self.metrics = Some(metrics),
                Ok(Some(FromWorker::Answer { call, answer })) if self.answers.len() < ANSWERS_LIMIT => {
                    self.answers.push((call, answer));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // A worker that sends invalid messages is compromised; it is ignored from now on.
                Ok(Some(FromWorker::Answer { .. }) | None) | Err(_) => self.link = None,
            }
        }
    }

    /// Whether the guest runs.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready
    }

    /// Calls an export, or runs a command on files, with these streams; returns the number of the call.
    pub(crate) fn call(&mut self, command: Vec<String>, streams: &[OwnedFd]) -> io::Result<u64> {
        let link = self.link.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        self.next_call += 1;
        let streams: Vec<_> = streams.iter().map(AsFd::as_fd).collect();
        link.send_with_descriptors(&ToWorker::Call { call: self.next_call, command }, &streams)?;
        Ok(self.next_call)
    }

    /// Cancels a call, because its connection is closed.
    pub(crate) fn cancel(&self, call: u64) -> io::Result<()> {
        self.link.as_ref().map_or(Ok(()), |link| link.send(&ToWorker::Cancel { call }))
    }

    /// Requests the metrics. [`WorkerHandle::take_metrics`] returns them after they have been read.
    pub(crate) fn request_metrics(&self) -> io::Result<()> {
        self.link.as_ref().ok_or(io::ErrorKind::NotConnected)?.send(&ToWorker::Figures)
    }

    /// Returns the metrics, if they were received since the last call.
    pub(crate) fn take_metrics(&mut self) -> Option<Box<WasmMetrics>> {
        self.metrics.take()
    }

    /// Returns the results of calls that have ended since the last call of this function.
    pub(crate) fn take_answers(&mut self) -> Vec<(u64, CallAnswer)> {
        std::mem::take(&mut self.answers)
    }

    /// Returns the worker's exit message; `None` if it was killed.
    pub(crate) fn into_exit(self) -> Option<WorkerExit> {
        self.exit
    }
}

/// Forks a worker from the shim. `code` are files that the agent's cache has verified: one, unless the
/// container is a Spin application.
pub(crate) fn fork(
    engine: &'static wasm::PreloadedEngines,
    worker: &WorkerLaunch<'_>,
    code: Vec<File>,
    streams: WorkerStdio,
) -> io::Result<(Pid, WorkerHandle)> {
    let (shim_end, worker_end) = Link::pair()?;
    let shim = nix::unistd::getpid();
    let group = worker.group.open_clone_target().map_err(io::Error::other)?;
    match sys::fork_into(group.as_ref().map(AsFd::as_fd))? {
        Fork::Parent(pid) => Ok((pid, WorkerHandle::new(shim_end))),
        Fork::Child => sys::exit_now(child(engine, worker, shim, code, streams, &Arc::new(worker_end))),
    }
}

/// Main function of the worker process; returns its exit code.
fn child(
    engine: &'static wasm::PreloadedEngines,
    worker: &WorkerLaunch<'_>,
    shim: Pid,
    code: Vec<File>,
    streams: WorkerStdio,
    link: &Arc<Link>,
) -> i32 {
    let spec = worker.spec();
    let directories = worker.directories.into_iter().flat_map(GuestDirectories::raw);
    let keep: Vec<RawFd> = directories.chain(code.iter().map(File::as_raw_fd)).chain([link.as_raw_fd()]).collect();
    let exit = match confine::confine(&worker.confinement(), shim, streams, &keep) {
        Err(error) => {
            let message = format!("cannot confine the Wasm worker: {}", error_chain(&error));
            WorkerExit::new(128, ExitReason::StartError, message)
        }
        Ok(()) => match worker.program(code) {
            Some(code) => {
                let on_ready = Box::new(|| send_message(link, &FromWorker::Ready));
                wasm::worker::run(engine, spec, code, Some(Arc::clone(link)), on_ready)
            }
            None => WorkerExit::new(128, ExitReason::StartError, "the worker has no code".to_owned()),
        },
    };
    let code = exit.code;
    send_message(link, &FromWorker::End(exit));
    code
}

/// Sends a message to the shim. An error means that the shim is dead, and the cgroup is about to be killed.
fn send_message(link: &Link, message: &FromWorker) {
    link.send_waiting(message).unwrap_or_default();
}

impl WorkerLaunch<'_> {
    fn confinement(&self) -> Confinement<'_> {
        let volumes = if self.directories.is_some() { &[] } else { self.wasm.mounts.as_slice() };
        let volumes = volumes.iter().enumerate().map(|(number, mount)| BindMount {
            source: mount.host.clone(),
            target: confine::volume(number),
            read_only: mount.read_only,
        });
        let files = [("/etc/hosts", self.pod.hosts()), ("/etc/resolv.conf", self.pod.resolv_conf())];
        let files = files.map(|(target, source)| BindMount { source, target: target.into(), read_only: true });
        let spin_files = self.wasm.spin.as_ref().and_then(|spin| spin.files.clone());
        let spin_files = spin_files.map(|source| BindMount { source, target: SPIN_FILES.into(), read_only: true });
        let store = self.wasm.own_store().map(|source| BindMount {
            source: source.clone(),
            target: OWN_STORE.into(),
            read_only: false,
        });
        Confinement {
            privileges: self.privileges,
            group: self.group,
            uid: self.wasm.uid,
            groups: &self.wasm.groups,
            bind_mounts: volumes.chain(files).chain(spin_files).chain(store).collect(),
            namespaces: CloneFlags::empty(),
            needs_page_map: self.wasm.spin.is_some() || self.wasm.entry == wasm::EntryPoint::Http,
        }
    }

    fn program(&self, mut code: Vec<File>) -> Option<wasm::Program> {
        let Some(spin) = &self.wasm.spin else { return code.pop().map(wasm::Program::Single) };
        let files = spin.files.clone().map(|files| match self.privileges {
            Privileges::Root | Privileges::Rootless => SPIN_FILES.into(),
            Privileges::None => files,
        });
        Some(wasm::Program::Spin(Box::new(wasm::SpinProgram { application: spin.application.clone(), code, files })))
    }

    fn spec(&self) -> wasm::WorkerSpec {
        let host = |number: usize, mount: &Mount| match self.privileges {
            Privileges::Root | Privileges::Rootless => confine::volume(number),
            Privileges::None => mount.host.clone(),
        };
        let preopens = match self.directories {
            Some(directories) => directories.inherited_preopens(),
            None => preopens(self.wasm, host),
        };
        let mut spec = worker_spec(self.plan, self.wasm, &self.sandbox.addresses, preopens);
        if self.wasm.own_store().is_some() && self.privileges.has_namespaces() {
            spec.backends.default_store = Some(Location::Directory(OWN_STORE.into()));
        }
        wasm::WorkerSpec { cpu_limit_milli: spec.cpu_limit_milli.or(self.sandbox.limits.cpu_limit_milli), ..spec }
    }
}

/// Returns the preopens of the volumes. `host` returns the path at which the worker finds a mount.
fn preopens(wasm: &WasmPlan, host: impl Fn(usize, &Mount) -> PathBuf) -> Vec<wasm::Preopen> {
    let preopen = |(number, mount): (usize, &Mount)| wasm::Preopen {
        host: host(number, mount),
        guest: mount.container.to_string_lossy().into_owned(),
        read_only: mount.read_only,
    };
    wasm.mounts.iter().enumerate().map(preopen).collect()
}

/// Returns the specification for the worker.
pub(crate) fn worker_spec(
    plan: &StartPlan,
    wasm: &WasmPlan,
    addresses: &[IpAddr],
    preopens: Vec<wasm::Preopen>,
) -> wasm::WorkerSpec {
    wasm::WorkerSpec {
        form: wasm.form,
        entry: wasm.entry,
        args: plan.argv.clone(),
        env: plan.env.clone(),
        preopens,
        memory_limit: wasm.limits.memory,
        cpu_limit_milli: wasm.limits.cpu_limit_milli,
        port: wasm.config.port,
        addresses: addresses.to_vec(),
        grants: wasm.config.grants.clone(),
        backends: wasm.config.backends.clone(),
        request_timeout: wasm.config.request_timeout_ms.map(Duration::from_millis),
        reuse: wasm.config.reuse,
        concurrency: wasm.config.concurrency,
        lame_duck: wasm.config.lame_duck,
        probe_token: wasm.config.probe_token.clone(),
        finish_requests: wasm.config.finish_requests,
        services: wasm.config.services.clone(),
        filter_callers: wasm.config.filter_callers.clone(),
    }
}
