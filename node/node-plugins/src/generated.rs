//! Messages, clients and services, generated from `proto/`.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]

pub mod csi {
    tonic::include_proto!("csi.v1");
}

pub mod pluginregistration {
    tonic::include_proto!("pluginregistration");
}

pub mod v1 {
    tonic::include_proto!("v1");
}

pub mod v1beta1 {
    tonic::include_proto!("v1beta1");
}
