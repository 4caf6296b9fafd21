//! Compatibility of compiled code: wasmtime's version and settings, and the processor.

use std::hash::{Hash, Hasher};

use sha2::{Digest, Sha256};
use wasm_host::Abi;
use wasmtime::Engine;

use crate::engine::{EngineError, EngineKind, config};

/// Hexadecimal digits of the fingerprint in file names.
const DIGITS: usize = 32;

/// Hasher with the same result in every build, unlike the standard library's.
#[derive(Default)]
struct StableHasher(Sha256);

impl Hasher for StableHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let digest = self.0.clone().finalize();
        digest.iter().take(8).fold(0, |value, byte| value << 8 | u64::from(*byte))
    }
}

/// Returns the fingerprint of this build on this processor. Wasmtime's hash includes settings that depend on the
/// processor, such as its vector extensions.
///
/// # Errors
/// No engine can be created.
pub fn current() -> Result<String, EngineError> {
    let engine = |abi| Engine::new(&config(EngineKind::Compile, abi)).map_err(EngineError);
    let engines = [engine(Abi::Sync)?, engine(Abi::Async)?];
    Ok(stable_hash(&engines.each_ref().map(Engine::precompile_compatibility_hash)))
}

/// Returns a hash in hexadecimal digits that is the same in every build.
pub(crate) fn stable_hash(value: &impl Hash) -> String {
    let mut hasher = StableHasher::default();
    value.hash(&mut hasher);
    let mut digits = hex::encode(hasher.0.finalize());
    digits.truncate(DIGITS);
    digits
}
