//! S3-compatible storage.

pub mod protocol;
