//! The cryptography provider of all TLS connections, and the few algorithms that ring lacks.

pub mod ecdsa;
mod provider;
pub mod rsa;

pub use provider::{cluster_provider, provider};
