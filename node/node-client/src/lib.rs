//! The API as the parts of a node use it: requests, watches, events, and the fields of pods.
//!
//! The agent, its volumes and its service proxy share this crate. Forbidden here: decisions about pods, the runtime and
//! the network; clocks and tasks other than those of [`seam`].
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::needless_pass_by_value,
        reason = "tests assert, and pass literals"
    )
)]

pub mod time;
pub mod quantity;
pub mod pod;
pub mod pod_conditions;
pub mod cluster;
pub mod raw_object;
pub mod api_watch;
pub mod events;
pub mod filter_key;
pub mod required_file;

pub mod test_support;
