//! A client of S3-compatible storage, for backups and for the blob stores of Wasm components.
//!
//! It opens no connection and looks for no credentials. Each user passes a [`Transport`] and a [`CredentialProvider`], so a
//! blob store has only the network of its pod and the keys of its own configuration.

mod bucket;
mod client;
mod error;
mod listing;
mod multipart;
mod retry;
#[cfg(test)]
mod tests;
mod transport;
mod upload;
mod xml;

pub use bucket::{AddressError, Bucket, DEFAULT_REGION};
pub use client::{Client, Download, ObjectMetadata};
pub use error::{Cause, RequestError};
pub use multipart::MultipartUpload;
pub use retry::RetryPolicy;
pub use rusty_s3::Credentials;
pub use transport::{CredentialProvider, Request, RequestBody, Response, ResponseBody, Transport, credentials};
pub use upload::{Upload, content_md5};
