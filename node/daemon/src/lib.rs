//! Network servers of a node that run in confined processes and outlive the agent, such as the Ingress proxy.
//!
//! The agent binds a daemon's sockets, and sends them with a complete [`Configuration`]. The process serves that until it
//! gets another one, however long the agent is away. A new agent adopts the process and gets both back, so it can replace
//! the process without closing a socket.
//!
//! [`Daemons`] and [`Daemon`] are the agent's side. [`serve`] and [`Service`] are the side of the process.
//!
//! The agent does not trust a process. It limits the size of every message and the wait for it, and never parses the
//! configuration that it gets back.
//!
//! Forbidden here: knowing what a daemon serves; confining a process, which the binary's role does first.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

mod error;
mod frame;
mod launch;
mod records;
mod instance;
mod supervisor;
mod service;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

pub use error::DaemonError;
pub use frame::body_length;
pub use launch::{DaemonConfig, DaemonSpec, Launch, ROLE};
pub use records::{kill, kill_all};
pub use service::{Service, ServiceError, serve};
pub use supervisor::{Daemon, Daemons};

/// Bound sockets, by names that the daemon chooses.
pub type Sockets = BTreeMap<String, Arc<OwnedFd>>;

/// The latest report of each running process of a daemon. The last one is that of the newest process.
pub type Reports = BTreeMap<u64, Arc<[u8]>>;

/// Everything that a process needs in order to serve.
#[derive(Clone, Default)]
pub struct Configuration {
    /// The daemon's own data. It needs a version, because the process may be of the previous or the next release.
    pub data: Arc<Vec<u8>>,
    /// The sockets to serve.
    pub sockets: Sockets,
}

impl std::fmt::Debug for Configuration {
    /// Leaves out the data, which can contain private keys.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Configuration").field("sockets", &self.sockets.keys()).finish_non_exhaustive()
    }
}
