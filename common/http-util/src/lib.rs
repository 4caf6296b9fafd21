//! HTTP code that several crates share.

pub mod connection;
