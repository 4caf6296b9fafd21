//! The image builder, which executes the plan of a Dockerfile on a node.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

pub mod contract;
