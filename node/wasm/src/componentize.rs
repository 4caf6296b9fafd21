//! Converts core modules to components.
//!
//! Three kinds of modules run as components: those with embedded types, those for Spin 1, and the commands of a Spin
//! application. [`crate::inspect`] predicts the result from their names alone, so that a node converts them only in the
//! confined compiler process.

mod allocator;
mod outline;
mod spin1;

use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasm_encoder::{CustomSection, Section};
use wit_component::ComponentEncoder;

pub(crate) use outline::ModuleOutline;

/// Name of an empty custom section that asks for the conversion.
const MARKER: &str = "bireme:component";

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A module that does not match its interfaces.
#[derive(Debug, thiserror::Error)]
#[error("cannot convert the module to a component (rebuild it with a current SDK)")]
pub struct ConversionError(#[source] Cause);

/// Whether a binary is a core module, whatever it runs as.
#[must_use]
pub fn is_module(bytes: &[u8]) -> bool {
    wasmparser::Parser::is_core_wasm(bytes)
}

/// Makes a module run as a component. This changes its digest, so the cache keeps both forms of its code apart.
pub fn mark_as_component(module: &mut Vec<u8>) {
    CustomSection { name: MARKER.into(), data: Vec::new().into() }.append_to(module);
}

/// Converts a module to a component, in which an adapter translates WASI preview 1. A component is returned unchanged.
///
/// # Errors
/// The module is invalid, or its imports and exports do not match their interfaces.
pub fn componentize(bytes: Vec<u8>) -> Result<Vec<u8>, ConversionError> {
    if is_module(&bytes) { convert(bytes).map_err(ConversionError) } else { Ok(bytes) }
}

fn convert(mut module: Vec<u8>) -> Result<Vec<u8>, Cause> {
    let outline = ModuleOutline::read(&module)?;
    let adapter = if outline.is_command() {
        WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER
    } else {
        WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER
    };

    if outline.has_spin1_names() {
        module = spin1::modernize(&module)?;
        allocator::remove_constructor_calls(&mut module)?;
    }

    let mut encoder = ComponentEncoder::default();
    encoder.module(&module)?.validate(true);
    Ok(encoder.adapter(WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, adapter)?.encode()?)
}
