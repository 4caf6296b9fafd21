//! Converts modules to components.

use anyhow::Context;
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasm::{BinaryFormat, EntryPoint};
use wit_component::ComponentEncoder;

/// Converts a linked module to a component. wasi-libc uses only the first preview of WASI, so an adapter translates its
/// calls. A component is returned unchanged.
pub(in crate::commands::wasm) fn componentize(linked: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    let artifact = wasm::inspect(&linked)?;
    if artifact.form == BinaryFormat::Component {
        return Ok(linked);
    }
    let adapter = match artifact.entry {
        EntryPoint::Command => WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER,
        EntryPoint::Http | EntryPoint::Messaging | EntryPoint::Reactor => WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
    };
    ComponentEncoder::default()
        .module(&linked)
        .and_then(|encoder| encoder.validate(true).adapter(WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, adapter)?.encode())
        .context("cannot convert the module to a component")
}
