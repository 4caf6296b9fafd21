//! Parts of HTTP that crates of several layers share.

pub mod connection;
pub mod headers;
pub mod preface;
pub mod proxy;
pub mod s3;
