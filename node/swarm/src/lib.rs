//! Docker's services and stacks as objects of the Kubernetes API.
//!
//! There is no second orchestrator. Each request of a Docker client is translated into objects that the cluster's
//! controllers then run, and each answer is derived from those objects. Nothing runs between requests.
//!
//! | Swarm | Kubernetes |
//! | --- | --- |
//! | service | a ConfigMap with its specification, and a Deployment, a DaemonSet or Jobs, with Services and a NetworkPolicy |
//! | task | pod |
//! | secret, config | Secret, ConfigMap |
//! | overlay network | a label of pods, and a namespace with the names of its members |
//!
//! Reading order: `model` has Docker's specifications and `record` their stored form. `translate` turns them into
//! objects and `describe` turns objects into answers, both without side effects. `manager` handles the requests.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

mod model;
mod names;
mod object;
mod record;
mod translate;
mod describe;

mod client;
mod manager;

pub use manager::{Swarm, SwarmConfig};
