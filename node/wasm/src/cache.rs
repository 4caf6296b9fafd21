//! Compiled code on this node's disk, with proof that this node compiled it.
//!
//! A compiled file is native code. Each has a message authentication code (MAC) in a file beside it, made with a key
//! that never leaves the node. A file is verified when it is first opened and then kept open, so that the verified file
//! is the one that is mapped. Files are read-only in a directory that only its owner can enter.

mod baseline;
mod cleanup;
mod fingerprint;
mod incremental;
mod signature;
mod templates;
mod transfer;

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rand::TryRng;
use rand::rngs::SysRng;
use ring::hmac;

pub use fingerprint::current as engine_fingerprint;
pub(crate) use fingerprint::stable_hash;
pub use signature::{PublicKey, PublicKeyError, Signer};
pub use wasm_primitives::{Digest, DigestError};

use crate::compile::{CompileError, CompileLimits, Method, compile_with};
use crate::engine::EngineError;

/// Length of the key, which is that of the hash.
const KEY_BYTES: usize = 32;

/// Files kept open. Beyond that one is closed, and verified again on its next use.
const MAX_OPEN: usize = 512;

/// Prefix of unfinished files; the id of the process that writes one follows.
const SCRATCH: &str = "scratch-";

/// Bytes read at a time when a file is verified.
const CHUNK: usize = 64 * 1024;

/// Error of the cache.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    /// A file operation failed.
    #[error("cannot {attempt} {}", path.display())]
    Io {
        /// Operation.
        attempt: &'static str,
        /// Path.
        path: PathBuf,
        /// Cause.
        #[source]
        cause: io::Error,
    },
    /// The key file has the wrong length.
    #[error("{} is not a key of {KEY_BYTES} bytes: remove it, and all code is compiled again", path.display())]
    Key {
        /// The file.
        path: PathBuf,
    },
    /// The signing key's file is invalid.
    #[error("{} is not a signing key: remove it to create a new one, which other nodes have to trust", path.display())]
    Signer {
        /// The file.
        path: PathBuf,
    },
    /// No trusted key signed the code.
    #[error("no trusted key signed this code of artifact {digest}")]
    Untrusted {
        /// The artifact.
        digest: Digest,
    },
    /// The engine cannot be created.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The system returned no random bytes for the key.
    #[error("cannot generate a key")]
    Random(#[source] rand::rngs::SysError),
    /// The artifact was not in the cache, and compiling it failed.
    #[error(transparent)]
    Compile(#[from] CompileError),
}

/// Compiled code of this node.
#[derive(Debug)]
pub struct Cache {
    dir: PathBuf,
    key: Key,
    /// Engine and processor that the code is compiled for; part of every file name.
    fingerprint: String,
    open: Mutex<HashMap<Digest, File>>,
    scratch: AtomicU64,
}

/// The node's MAC key. Never printed.
struct Key([u8; KEY_BYTES]);

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key")
    }
}

impl Cache {
    /// Opens or creates the cache in `dir`, with its key.
    ///
    /// # Errors
    /// The directory or key cannot be created, or the key file is damaged.
    pub fn open(dir: &Path) -> Result<Self, CacheError> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(io_at("create", dir))?;
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(io_at("restrict", dir))?;
        let cache = Self {
            dir: dir.to_owned(),
            key: load_or_create_key(&dir.join("key"))?,
            fingerprint: fingerprint::current()?,
            open: Mutex::default(),
            scratch: AtomicU64::new(0),
        };
        cache.remove_abandoned()?;
        Ok(cache)
    }

    /// Returns the compiled code of an artifact, or `None` if there is none for this engine and processor. A file that
    /// fails verification is removed, not loaded.
    #[must_use]
    pub fn get(&self, digest: Digest) -> Option<File> {
        let mut open = self.open.lock();
        if let Some(file) = open.get(&digest) {
            return file.try_clone().ok();
        }
        let path = self.path(digest);
        let mut file = File::open(&path).ok()?;
        if !self.is_authentic(digest, &mut file) {
            tracing::error!(path = %path.display(), "compiled code failed verification; compiling it again");
            if let Err(error) = fs::remove_file(&path) {
                tracing::error!(path = %path.display(), %error, "cannot remove invalid compiled code");
            }
            return None;
        }
        keep_open(&mut open, digest, &file);
        Some(file)
    }

    /// Adds the compiled file at `compiled` (in this cache's directory, see [`Cache::scratch`]) for an artifact.
    ///
    /// # Errors
    /// The file or its MAC cannot be written.
    pub fn insert(&self, digest: Digest, compiled: &Path) -> Result<File, CacheError> {
        let mut file = File::open(compiled).map_err(io_at("open", compiled))?;
        // Readable for all, in a directory of mode 0700: a worker maps the file through /proc/self/fd, which checks the
        // file's own mode as the worker's user.
        fs::set_permissions(compiled, Permissions::from_mode(0o444)).map_err(io_at("restrict", compiled))?;
        file.sync_all().map_err(io_at("flush", compiled))?;
        let mac = self.mac(digest, &mut file).map_err(io_at("read", compiled))?;
        let mac_file = self.scratch();
        let mut writer = create_private(&mac_file, 0o400).map_err(io_at("create", &mac_file))?;
        writer.write_all(mac.as_ref()).and_then(|()| writer.sync_all()).map_err(io_at("write", &mac_file))?;
        let path = self.path(digest);
        // The MAC goes first: after a crash in between, a MAC without code remains, which is overwritten later.
        let destination = mac_path(&path);
        fs::rename(&mac_file, &destination).map_err(io_at("replace", &destination))?;
        fs::rename(compiled, &path).map_err(io_at("replace", &path))?;
        let mut open = self.open.lock();
        keep_open(&mut open, digest, &file);
        Ok(file)
    }

    /// Returns the compiled code of the artifact at `wasm`. `exe` compiles it (see [`crate::compile()`]) if it is missing.
    /// Blocks.
    ///
    /// # Errors
    /// Compiling the artifact or storing the code failed.
    pub fn get_or_compile(
        &self,
        exe: &Path,
        wasm: &Path,
        digest: Digest,
        limits: CompileLimits,
    ) -> Result<File, CacheError> {
        self.get_or_compile_with(exe, wasm, digest, limits, Method::Full)
    }

    pub(crate) fn get_or_compile_with(
        &self,
        exe: &Path,
        wasm: &Path,
        digest: Digest,
        limits: CompileLimits,
        method: Method<'_>,
    ) -> Result<File, CacheError> {
        if let Some(file) = self.get(digest) {
            return Ok(file);
        }
        if !matches!(method, Method::Baseline)
            && let Some(file) = self.compile_from_template(exe, wasm, digest, limits, method)?
        {
            return Ok(file);
        }
        self.compile_whole(exe, wasm, digest, limits, method)
    }

    fn compile_whole(
        &self,
        exe: &Path,
        wasm: &Path,
        digest: Digest,
        limits: CompileLimits,
        method: Method<'_>,
    ) -> Result<File, CacheError> {
        let output = self.scratch();
        let compiled = compile_with(exe, wasm, &output, limits, method).map_err(CacheError::from);
        let result = compiled.and_then(|()| self.insert(digest, &output));
        remove_scratch(&output);
        result
    }

    /// Returns the identity of this release's engine and this processor, in hexadecimal digits.
    #[must_use]
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Returns a path for an unfinished file, on the cache's file system.
    #[must_use]
    pub fn scratch(&self) -> PathBuf {
        let number = self.scratch.fetch_add(1, Ordering::Relaxed);
        self.dir.join(format!("{SCRATCH}{}-{number}", std::process::id()))
    }

    fn path(&self, digest: Digest) -> PathBuf {
        self.dir.join(self.file_name(digest))
    }

    fn file_name(&self, digest: Digest) -> String {
        format!("{digest:x}-{}.cwasm", self.fingerprint)
    }

    /// Whether this node compiled the open file for this artifact.
    fn is_authentic(&self, digest: Digest, file: &mut File) -> bool {
        let expected = fs::read(mac_path(&self.path(digest)));
        match (expected, self.mac(digest, file)) {
            // The time that a comparison of digests takes reveals nothing about the MAC.
            (Ok(expected), Ok(mac)) => Digest::of(mac.as_ref()) == Digest::of(&expected),
            _ => false,
        }
    }

    /// Authenticates digest, fingerprint and content, so that files cannot be swapped.
    fn mac(&self, digest: Digest, file: &mut File) -> io::Result<hmac::Tag> {
        let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.key.0));
        mac.update(digest.as_bytes());
        mac.update(self.fingerprint.as_bytes());
        read_in_chunks(file, |chunk| mac.update(chunk))?;
        Ok(mac.sign())
    }
}

/// Removes an unfinished file, unless it has been added to the cache.
fn remove_scratch(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove an unfinished file");
    }
}

/// Passes a whole file to `consume` in chunks, and rewinds it.
fn read_in_chunks(file: &mut File, mut consume: impl FnMut(&[u8])) -> io::Result<()> {
    file.rewind()?;
    let mut chunk = vec![0; CHUNK];
    loop {
        let length = file.read(&mut chunk)?;
        if length == 0 {
            return file.rewind();
        }
        consume(chunk.get(..length).unwrap_or_default());
    }
}

/// Keeps a verified file open, and closes another one if there are too many.
fn keep_open(open_files: &mut HashMap<Digest, File>, digest: Digest, file: &File) {
    if open_files.len() >= MAX_OPEN
        && let Some(other) = open_files.keys().next().copied()
    {
        open_files.remove(&other);
    }
    match file.try_clone() {
        Ok(file) => drop(open_files.insert(digest, file)),
        Err(error) => tracing::debug!(%error, "cannot keep compiled code open; it will be verified again"),
    }
}

/// Returns the path of a compiled file's MAC.
fn mac_path(path: &Path) -> PathBuf {
    path.with_extension("mac")
}

/// Reads the key, or creates one.
fn load_or_create_key(path: &Path) -> Result<Key, CacheError> {
    match fs::read(path) {
        Ok(bytes) => bytes.try_into().map(Key).map_err(|_: Vec<u8>| CacheError::Key { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let mut key = [0; KEY_BYTES];
            SysRng.try_fill_bytes(&mut key).map_err(CacheError::Random)?;
            let mut file = create_private(path, 0o600).map_err(io_at("create", path))?;
            file.write_all(&key).and_then(|()| file.sync_all()).map_err(io_at("write", path))?;
            file_io::sync_parent(path).map_err(io_at("write", path))?;
            Ok(Key(key))
        }
        Err(cause) => Err(io_at("read", path)(cause)),
    }
}

fn create_private(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)
}

fn io_at(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CacheError {
    let path = path.to_owned();
    move |cause| CacheError::Io { attempt, path, cause }
}
