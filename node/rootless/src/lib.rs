//! Rootless mode: a node that runs Linux containers for an ordinary user.
//!
//! Only the node enters the user, mount and network namespaces of the [`holder`], where it is root and works as usual.
//! The parent and the API server stay on the host, so every command reaches them as in any other cluster.
//!
//! ```text
//! host:        up ── server                 pasta (connections to other machines), relay (to the host's loopback)
//!               │       ▲ API    ▼ ports      ▲
//! namespaces:   └────── node ── pods ─────────┘      holder
//! ```
//!
//! The holder, pasta and the [`relay`] outlive `up`, as pods do.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

mod forward;
pub mod holder;
mod host_ports;
mod namespaces;
mod prerequisites;
mod publisher;
pub mod relay;

use std::net::Ipv4Addr;

pub use self::host_ports::{HostPorts, RootlessLaunch};
pub use self::namespaces::{Namespaces, remove_files, stop};
pub use self::prerequisites::{check_prerequisites, search_path};
pub use self::publisher::{PortWarnings, Publisher};

/// Addresses of the node and of its gateway in the network namespace, and the length of their prefix. They are outside
/// the default ranges of clusters and Docker networks.
pub const NODE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 255, 255, 2);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 255, 255, 1);
const PREFIX_LENGTH: u8 = 30;
