//! The gRPC protocols between a node and its plugins: CSI, device plugins, their registration, and pod resources.
//!
//! Forbidden here: any knowledge of pods or of the API, and any state.
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests assert"))]

mod authority;
mod generated;
mod socket;

pub use generated::{csi, pluginregistration as registration, v1 as pod_resources, v1beta1 as device_plugin};
pub use socket::{bind, connect, serve};
pub use tonic::service::Routes;
pub use tonic::transport::Channel;
pub use tonic::{Code, Request, Response, Status, Streaming};
