//! Code of the baseline compiler, for a developer who prefers a fast first start.

use std::fs::File;
use std::path::Path;

use super::{Cache, CacheError, Digest};
use crate::compile::{CompileLimits, Method};

impl Cache {
    /// Returns the digest under which the baseline code of an artifact is stored.
    #[must_use]
    pub fn baseline_digest(artifact: Digest) -> Digest {
        // This text is not Wasm, so no artifact has its digest.
        Digest::of(format!("baseline code of {artifact:x}").as_bytes())
    }

    /// Like [`Cache::get_or_compile`], for engines of [`crate::Compiler::Baseline`].
    ///
    /// # Errors
    /// Compiling the artifact or storing the code failed.
    pub fn get_or_compile_baseline(
        &self,
        exe: &Path,
        wasm: &Path,
        digest: Digest,
        limits: CompileLimits,
    ) -> Result<File, CacheError> {
        self.get_or_compile_with(exe, wasm, Self::baseline_digest(digest), limits, Method::Baseline)
    }
}
