//! Copies of compiled code outside of a cache.

use std::fs;
use std::path::Path;

use super::{Cache, CacheError, Digest, io_at};

impl Cache {
    /// Copies all authentic code into a directory.
    ///
    /// # Errors
    /// A directory cannot be read, or a file cannot be copied.
    pub fn copy_to(&self, directory: &Path) -> Result<(), CacheError> {
        for digest in self.code_in(&self.dir)? {
            let (source, target) = (self.path(digest), directory.join(self.file_name(digest)));
            if !target.exists() && self.get(digest).is_some() {
                fs::copy(&source, target).map_err(io_at("copy", &source))?;
            }
        }
        Ok(())
    }

    /// Adds the code in a directory of [`Cache::copy_to`], if it is for this release and processor.
    ///
    /// The files are native code that nothing verifies, so the caller must trust them like an executable.
    ///
    /// # Errors
    /// The directory cannot be read, or a file cannot be copied.
    pub fn adopt(&self, directory: &Path) -> Result<(), CacheError> {
        if !directory.exists() {
            return Ok(());
        }
        for digest in self.code_in(directory)? {
            let (source, scratch) = (directory.join(self.file_name(digest)), self.scratch());
            fs::copy(&source, &scratch).map_err(io_at("copy", &source))?;
            self.insert(digest, &scratch)?;
        }
        Ok(())
    }

    /// Returns the artifacts whose code for this release and processor is in a directory.
    pub(super) fn code_in(&self, directory: &Path) -> Result<Vec<Digest>, CacheError> {
        let suffix = format!("-{}.cwasm", self.fingerprint);
        let digest =
            |entry: fs::DirEntry| format!("sha256:{}", entry.file_name().to_str()?.strip_suffix(&suffix)?).parse().ok();
        Ok(fs::read_dir(directory).map_err(io_at("list", directory))?.flatten().filter_map(digest).collect())
    }
}
