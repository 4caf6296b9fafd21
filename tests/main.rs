//! End-to-end tests: real clusters of the real binary, driven by real clients.
//!
//! They are one program, so that it is linked once and tests of all files run side by side.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert")]

mod support;

mod api;
mod chaos;
mod cli;
mod clients;
mod control_plane;
mod dashboard;
mod docker;
mod images;
mod linters;
mod manual;
mod network;
mod node;
mod packaging;
mod plugins;
mod pods;
mod releases;
mod wasm;
mod workloads;
