//! Incremental compilation, for the versions of a program that a developer runs one after another.
//!
//! Nodes do not use it: an artifact that took over the compiler could leave code behind for the artifacts of other tenants.

use std::fs::File;
use std::path::Path;

use super::{Cache, CacheError, Digest, remove_scratch};
use crate::compile::{CompileLimits, FunctionFiles, Method, compile_with};

impl Cache {
    /// Like [`Cache::get_or_compile`], but reuses the functions of the last artifact that was compiled for `program`.
    ///
    /// # Errors
    /// Compiling the artifact or storing the code failed.
    pub fn get_or_recompile(
        &self,
        exe: &Path,
        wasm: &Path,
        digest: Digest,
        limits: CompileLimits,
        program: &str,
    ) -> Result<File, CacheError> {
        if let Some(file) = self.get(digest) {
            return Ok(file);
        }

        if let Some(file) = self.compile_from_template(exe, wasm, digest, limits, Method::Full)? {
            return Ok(file);
        }

        // Functions are stored and authenticated like code. This text is not Wasm, so no artifact has its digest.
        let key = Digest::of(format!("functions of {program}").as_bytes());
        let previous = self.get(key).map(|_verified| self.path(key));
        let (output, next) = (self.scratch(), self.scratch());
        let functions = FunctionFiles { previous: previous.as_deref(), next: &next };

        let compiled =
            compile_with(exe, wasm, &output, limits, Method::Incremental(functions)).map_err(CacheError::from);
        let result = compiled.and_then(|()| self.insert(key, &next)).and_then(|_| self.insert(digest, &output));
        remove_scratch(&output);
        remove_scratch(&next);
        result
    }
}
