//! Key-value interfaces. [`bucket`] has the logic, and the other files adapt it to one version each.

mod bucket;
mod spin_v1;
mod spin_v2;
mod spin_v3;
mod wasi_draft;
mod wasi_draft2;
mod wasmcloud;

use super::{BackendInterface, HostInterface};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/key-value",
        world: "key-value",
        imports: { "spin:key-value/key-value.[method]store.get-keys": trappable, default: async },
        with: {
            "wasi:keyvalue/store@0.2.0-draft.bucket": super::wasi_draft::PagedBucket,
            "wasi:keyvalue/store@0.2.0-draft2.bucket": super::bucket::Bucket,
            "wasi:keyvalue/atomics@0.2.0-draft2.cas": super::wasi_draft2::CompareAndSwap,
            "fermyon:spin/key-value@2.0.0.store": super::bucket::Bucket,
            "spin:key-value/key-value.store": super::bucket::Bucket,
            "wasmcloud:keyvalue/types.bucket": super::bucket::Bucket,
        },
    });
}

pub(super) const INTERFACES: &[HostInterface] = &[
    wasi_draft::INTERFACE,
    wasi_draft2::INTERFACE,
    spin_v1::INTERFACE,
    spin_v2::INTERFACE,
    spin_v3::INTERFACE,
    wasmcloud::INTERFACE,
];

pub(super) const NAMED: &[BackendInterface] = &[wasi_draft::STORE, wasi_draft2::STORE, wasmcloud::STORE];
