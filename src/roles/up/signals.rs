//! The signals that stop a cluster or renew its certificates.

use anyhow::Context;
use nix::sys::signal::Signal;
use tokio::signal::unix::{self, SignalKind, signal};

/// Signal of an imminent shutdown of the machine. An init gets it when its power fails (signal(7)). Unlike an inhibitor
/// lock of systemd-logind it needs no D-Bus, which a container host or a machine without systemd often lacks. A unit
/// that is ordered before `shutdown.target` sends it in `ExecStop=` (docs/operations/nodes.md).
const SHUTDOWN_SIGNAL: SignalKind = SignalKind::from_raw(Signal::SIGPWR as i32);

/// Reason why a cluster stops.
pub(super) enum StopReason {
    /// A child exited unexpectedly.
    ChildFailed(anyhow::Error),
    /// A signal asked for it. Pods may keep running.
    Requested,
    /// The machine shuts down. Pods must be stopped.
    Shutdown,
}

/// Signals that a cluster reacts to.
pub(super) struct Signals {
    pub(super) stop: StopSignals,
    /// Requests new certificates.
    pub(super) renewal: unix::Signal,
}

/// Signals that stop a cluster.
pub(super) struct StopSignals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    power: unix::Signal,
}

impl Signals {
    pub(super) fn watch() -> anyhow::Result<Self> {
        let stop = StopSignals {
            interrupt: signal(SignalKind::interrupt()).context("cannot watch for Ctrl-C")?,
            terminate: signal(SignalKind::terminate()).context("cannot watch for SIGTERM")?,
            power: signal(SHUTDOWN_SIGNAL).context("cannot watch for SIGPWR")?,
        };
        Ok(Self { stop, renewal: signal(SignalKind::user_defined1()).context("cannot watch for SIGUSR1")? })
    }
}

impl StopSignals {
    pub(super) async fn next(&mut self) -> StopReason {
        tokio::select! {
            _ = self.interrupt.recv() => StopReason::Requested,
            _ = self.terminate.recv() => StopReason::Requested,
            _ = self.power.recv() => StopReason::Shutdown,
        }
    }
}
