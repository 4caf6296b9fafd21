//! Finds the features of WebAssembly that an artifact needs and the engine lacks.

use wasmparser::{Validator, WasmFeatures};

/// Returns the names of those features, as `wasm-tools` has them. There are none if the artifact is invalid.
pub(super) fn missing(bytes: &[u8], enabled: WasmFeatures) -> Vec<String> {
    let is_valid = |features| Validator::new_with_features(features).validate_all(bytes).is_ok();
    let mut needed = WasmFeatures::all();
    if !is_valid(needed) {
        return Vec::new();
    }

    let mut names = Vec::new();
    for (name, feature) in (needed - enabled).iter_names() {
        if is_valid(needed - feature) {
            needed -= feature;
        } else {
            names.push(name.to_ascii_lowercase().replace('_', "-"));
        }
    }
    names
}
