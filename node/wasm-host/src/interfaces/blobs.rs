//! Blob storage interfaces. [`container`] and [`upload`] have the logic that they share.

mod container;
mod upload;
mod wasi;
mod wasi_values;
mod wasmcloud;

use super::{BackendInterface, HostInterface};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/blobs",
        world: "blobs",
        imports: { "wasi:blobstore/types": async | trappable, default: async },
        with: {
            "wasi:io": wasmtime_wasi::p2::bindings::io,
            "wasi:blobstore/types.outgoing-value": super::wasi_values::OutgoingValue,
            "wasi:blobstore/types.incoming-value": super::wasi_values::IncomingValue,
            "wasi:blobstore/container.container": super::container::Container,
            "wasi:blobstore/container.stream-object-names": super::container::Listing,
            "wasmcloud:blobstore/container.container": super::container::Container,
        },
    });
}

pub(super) const INTERFACES: &[HostInterface] = &[wasi::INTERFACE, wasmcloud::INTERFACE];

pub(super) const NAMED: &[BackendInterface] = &[wasi::BLOBSTORE, wasmcloud::BLOBSTORE];
