//! The process that forwards connections of the node and its pods to the host's loopback interface.
//!
//! It outlives `up`, because the cluster's DNS server and the pods do. pasta cannot do this: it forwards to one resolver, and
//! only over UDP in the versions that distributions have.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::Context;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use processes::{OWN_BINARY, Process, Report, parent_pipe};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::holder::Helper;
use super::host_ports::{HostPorts, OutboundPort};

/// Hidden first argument of the role.
pub const ROLE: &str = "relay-role";

/// Launch data of the role.
#[derive(Debug, Serialize, Deserialize)]
struct RelayLaunch {
    /// Process ID of the holder of the namespaces.
    holder: i32,
    ports: BTreeSet<OutboundPort>,
}

/// Runs the role until it is killed.
pub fn run() -> anyhow::Result<()> {
    let mut tasks = JoinSet::new();
    match open(&mut tasks) {
        Ok(runtime) => {
            parent_pipe::write(&Report::Ready(false))?;
            runtime.block_on(std::future::pending())
        }
        Err(error) => Ok(parent_pipe::write(&Report::<bool>::from(Err(error)))?),
    }
}

/// Enters the namespaces and opens the ports. Returns the runtime that serves them.
fn open(tasks: &mut JoinSet<()>) -> anyhow::Result<tokio::runtime::Runtime> {
    let launch: RelayLaunch = parent_pipe::read().context("cannot read the launch data")?;
    nix::unistd::setsid().context("cannot leave the terminal's session")?;
    let raised =
        getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    raised.context("cannot raise the open file limit")?;

    let host = HostPorts::enter(launch.holder)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    runtime.block_on(host.forward_to_host(launch.ports, tasks))?;
    Ok(runtime)
}

/// The role's process, as the run file of the namespaces describes it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Relay {
    pub(super) process: Process,
    pub(super) ports: BTreeSet<OutboundPort>,
    /// Absent if an earlier `up` has started the process.
    #[serde(skip)]
    helper: Option<Helper>,
}

impl Relay {
    /// Starts the process. It exits if this is dropped before [`Relay::open`].
    pub(super) fn start(ports: BTreeSet<OutboundPort>) -> anyhow::Result<Self> {
        let helper = Helper::spawn(Command::new(OWN_BINARY).arg(ROLE)).context("cannot start the relay")?;
        let process = Process::of(i32::try_from(helper.id())?).context("the relay has exited")?;
        Ok(Self { process, ports, helper: Some(helper) })
    }

    /// Tells a new process its ports, and waits until they are open.
    pub(super) fn open(&mut self, holder: i32) -> anyhow::Result<()> {
        let launch = RelayLaunch { holder, ports: self.ports.clone() };
        self.helper.as_mut().context("the relay has its ports already")?.perform(&launch).map(drop)
    }

    /// Kills the process, and waits until its ports are free.
    pub(super) fn stop(&mut self) -> anyhow::Result<()> {
        Process::kill_all([&self.process])?;
        self.helper.take().map_or(Ok(()), Helper::wait)
    }
}
