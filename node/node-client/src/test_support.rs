//! Replacements for the API server, for the tests of this crate and of those that use it.
//!
//! This module is not behind a feature, which would make tests compile all those crates a second time.

mod fake_cluster;
mod scripted;

pub use fake_cluster::FakeCluster;
pub use scripted::{events, expired, failure, list, page, scripted_client};
