//! A DNS server for the pods of a node.
//!
//! A query ([`message`]) is answered from the names of the cluster's Services ([`cluster`]), from remembered answers
//! (`cache`), or by other servers ([`upstream`]). [`resolver`] decides which, and [`server`] has the sockets.
//! Each Docker container has a [`forwarder`] in front of it.
//!
//! This crate knows no Kubernetes object. The agent tells it what the cluster has, and where other names are looked up.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

pub mod cluster;
pub mod forwarder;
pub mod message;
pub mod name;
pub mod resolver;
pub mod server;
pub mod upstream;

mod cache;
mod metrics;

pub use cluster::{ClusterRecords, EndpointRecords, NamedPort, ServiceRecords};
pub use name::{InvalidName, Name};
pub use resolver::Resolver;
pub use server::Server;
pub use upstream::Upstreams;
