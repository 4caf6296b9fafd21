//! The command line: arguments, display of progress, and the commands that are clients of the API.
//!
//! This crate starts no part of a cluster; `main.rs` does. Its commands use the same HTTPS API as any client, with
//! kubectl's output and messages, for people who have no kubectl.

pub mod arguments;
pub mod progress;
pub mod output;
mod client;
pub mod resource;
mod selection;
pub mod workload;
pub mod manifest;
pub mod object_view;
pub mod get;
pub mod image;
pub mod apply;
pub mod delete;
pub mod logs;
pub mod members;
pub mod volume;

pub use api_client::{Client, CommandError};
pub use client::{connect, connect_in, with_client};
