//! Parts of HTTP that crates of several layers share.

pub mod client_socket;
pub mod connection;
pub mod headers;
pub mod preface;
pub mod proxy;
pub mod s3;
pub mod unread_body;
