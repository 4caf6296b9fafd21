//! Code that pre-initialized components share: their [template](crate::compile::snapshot) is compiled once, and the code of
//! each is a copy with its own memory in the place of the placeholder.
//!
//! A template is cached under its own digest, and its compiler sees nothing else. So an artifact that takes over a process
//! can change only its own code.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{Cache, CacheError, Digest, io_at, remove_scratch};
use crate::compile::snapshot::{ARTIFACT_MIN, PLACEHOLDER, Separated};
use crate::compile::{CompileError, CompileLimits, Method, compile_with};

/// Extension of the file beside an artifact's code that has the digest of its template.
pub(super) const LINK_EXTENSION: &str = "template";

/// Alignment of a memory in compiled code, or a divisor of it.
const BLOCK: usize = 4096;

impl Cache {
    /// Adds the code of an artifact by way of its template; `None` if it has to be compiled as a whole.
    pub(super) fn compile_from_template(
        &self,
        exe: &Path,
        wasm: &Path,
        digest: Digest,
        limits: CompileLimits,
        method: Method<'_>,
    ) -> Result<Option<File>, CacheError> {
        if wasm.metadata().is_ok_and(|metadata| metadata.len() < ARTIFACT_MIN) {
            return Ok(None);
        }
        let scratch = self.scratch();
        let separated = compile_with(exe, wasm, &scratch, limits, Method::Separate).map_err(CacheError::from);
        let separated = separated.and_then(|()| fs::read(&scratch).map_err(io_at("read", &scratch)));
        let code = separated.and_then(|bytes| {
            let Some(Separated { template, memory }) = Separated::decode(&bytes) else { return Ok(None) };
            let template_digest = Digest::of(template);
            let Some(code) = self.template_code(exe, template, template_digest, limits, method)? else {
                return Ok(None);
            };
            if !write_with_memory(&code, memory, &scratch).map_err(io_at("write", &scratch))? {
                return Ok(None);
            }
            let link = self.link_path(digest);
            fs::write(&link, template_digest.to_string()).map_err(io_at("write", &link))?;
            self.insert(digest, &scratch).map(Some)
        });
        remove_scratch(&scratch);
        code
    }

    /// Returns the code of a template; `None` if it is invalid, which only the artifact itself can explain.
    fn template_code(
        &self,
        exe: &Path,
        template: &[u8],
        digest: Digest,
        limits: CompileLimits,
        method: Method<'_>,
    ) -> Result<Option<File>, CacheError> {
        if let Some(code) = self.get(digest) {
            return Ok(Some(code));
        }
        // The placeholder can be larger than the snapshot's segments.
        let limits = CompileLimits { input: limits.input.max(template.len() as u64), ..limits };
        let input = self.scratch();
        let written = fs::write(&input, template).map_err(io_at("write", &input));
        let code = written.and_then(|()| self.compile_whole(exe, &input, digest, limits, method));
        remove_scratch(&input);
        match code {
            Err(CacheError::Compile(CompileError::Invalid(_))) => Ok(None),
            code => code.map(Some),
        }
    }

    /// Returns the templates of these artifacts.
    pub(super) fn templates_of(&self, artifacts: &HashSet<Digest>) -> Vec<Digest> {
        artifacts.iter().filter_map(|digest| fs::read_to_string(self.link_path(*digest)).ok()?.parse().ok()).collect()
    }

    fn link_path(&self, digest: Digest) -> PathBuf {
        self.path(digest).with_extension(LINK_EXTENSION)
    }
}

/// Writes compiled code with a memory instead of its placeholder, and returns whether it has exactly one of that size.
fn write_with_memory(code: &File, memory: &[u8], output: &Path) -> io::Result<bool> {
    let mut bytes = vec![0; usize::try_from(code.metadata()?.len()).map_err(io::Error::other)?];
    // Other threads use the same file position.
    code.read_exact_at(&mut bytes, 0)?;

    let (blocks, _) = bytes.as_chunks_mut::<BLOCK>();
    let is_placeholder = |block: &[u8; BLOCK]| *block == [PLACEHOLDER; BLOCK];
    let runs = blocks.chunk_by_mut(|first, second| is_placeholder(first) == is_placeholder(second));
    let mut large = runs.filter(|run| is_placeholder(&run[0]) && run.len() * BLOCK >= memory.len());
    match (large.next().map(<[_]>::as_flattened_mut), large.next()) {
        (Some(placeholder), None) if placeholder.len() == memory.len() => placeholder.copy_from_slice(memory),
        _ => return Ok(false),
    }
    fs::write(output, bytes).map(|()| true)
}
