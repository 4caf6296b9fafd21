//! Compiled functions that one version of a program passes on to the next.
//!
//! Most of a Python or JavaScript component is its interpreter, which does not change with the application. Cranelift
//! looks up each function by a hash of its code and the compiler's settings, and compiles only those that it misses.
//!
//! The file is a sequence of keys and values, each preceded by its length in four little-endian bytes.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use bytes::{Buf, Bytes};
use parking_lot::{Mutex, MutexGuard};
use wasmtime::CacheStore;

/// The files of an incremental compilation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FunctionFiles<'a> {
    /// The functions of the previous version, if there is one. They must be authentic, because they are native code.
    pub(crate) previous: Option<&'a Path>,
    /// The output file for the functions of this version.
    pub(crate) next: &'a Path,
}

/// The functions of the previous version, and those that this version has used.
#[derive(Debug)]
pub(super) struct FunctionCache {
    previous: HashMap<Bytes, Bytes>,
    used: Mutex<HashMap<Bytes, Bytes>>,
}

impl FunctionCache {
    /// Parses the file of the previous version, up to its last complete function.
    pub(super) fn parse(mut file: Bytes) -> Self {
        let mut field = || {
            let length = usize::try_from(file.try_get_u32_le().ok()?).ok()?;
            (length <= file.len()).then(|| file.split_to(length))
        };
        let previous = std::iter::from_fn(|| Some((field()?, field()?))).collect();
        Self { previous, used: Mutex::default() }
    }

    /// Writes the functions that were used, so that the file does not grow from version to version.
    pub(super) fn write(&self, output: impl Write) -> io::Result<()> {
        let mut output = BufWriter::new(output);
        for field in self.used().iter().flat_map(<[&Bytes; 2]>::from) {
            output.write_all(&u32::try_from(field.len()).map_err(io::Error::other)?.to_le_bytes())?;
            output.write_all(field)?;
        }
        output.flush()
    }

    fn used(&self) -> MutexGuard<'_, HashMap<Bytes, Bytes>> {
        self.used.lock()
    }
}

impl CacheStore for FunctionCache {
    fn get(&self, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let (key, function) = self.previous.get_key_value(key)?;
        self.used().insert(key.clone(), function.clone());
        Some(Cow::Borrowed(function))
    }

    fn insert(&self, key: &[u8], mut function: Vec<u8>) -> bool {
        function.shrink_to_fit();
        self.used().insert(Bytes::copy_from_slice(key), function.into());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_of(cache: &FunctionCache) -> Bytes {
        let mut file = Vec::new();
        cache.write(&mut file).unwrap();
        file.into()
    }

    #[test]
    fn only_functions_that_a_version_uses_are_passed_on() {
        let first = FunctionCache::parse(Bytes::new());
        first.insert(b"kept", b"1".to_vec());
        first.insert(b"removed", b"2".to_vec());

        let second = FunctionCache::parse(file_of(&first));
        assert_eq!(second.get(b"kept").as_deref(), Some(&b"1"[..]));
        second.insert(b"added", b"3".to_vec());

        let third = FunctionCache::parse(file_of(&second));
        assert_eq!(["kept", "removed", "added"].map(|key| third.get(key.as_bytes()).is_some()), [true, false, true]);
    }

    #[test]
    fn an_incomplete_function_is_not_used() {
        let cache = FunctionCache::parse(Bytes::new());
        cache.insert(b"key", b"code".to_vec());
        let file = file_of(&cache);
        assert!((0..file.len()).all(|length| FunctionCache::parse(file.slice(..length)).get(b"key").is_none()));
    }
}
