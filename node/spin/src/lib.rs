//! Spin applications: their manifest, their OCI artifact, their routes, variables and outbound grants.
//!
//! This crate runs nothing, and knows neither the Wasm engine nor pods.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]
