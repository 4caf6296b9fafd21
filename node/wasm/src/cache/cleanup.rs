//! Removal of unused files from the cache.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use super::templates::LINK_EXTENSION;
use super::{Cache, CacheError, Digest, SCRATCH, io_at};

/// Kind of a file in the cache's directory, by its name.
enum Entry<'a> {
    /// Compiled code, its MAC, or the name of its template.
    Code { digest: &'a str, fingerprint: &'a str },
    /// Unfinished file of a process.
    Scratch { process: &'a str },
    /// The key, or an unknown file.
    Other,
}

impl<'a> Entry<'a> {
    fn parse(name: &'a str) -> Self {
        if let Some((process, _)) = name.strip_prefix(SCRATCH).and_then(|rest| rest.split_once('-')) {
            return Self::Scratch { process };
        }
        let code = name.rsplit_once('.').filter(|(_, extension)| ["cwasm", "mac", LINK_EXTENSION].contains(extension));
        match code.and_then(|(code, _)| code.split_once('-')) {
            Some((digest, fingerprint)) => Self::Code { digest, fingerprint },
            None => Self::Other,
        }
    }

    /// Whether it is an unfinished file of a process that has ended.
    fn is_abandoned(&self) -> bool {
        let Self::Scratch { process } = self else { return false };
        // A process that has ended has no `exe`, even before its parent has waited for it.
        let exe = fs::read_link(Path::new("/proc").join(process).join("exe"));
        exe.is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }
}

impl Cache {
    /// Whether there is code of an artifact for this engine and processor. It is verified only when it is opened.
    #[must_use]
    pub fn contains(&self, digest: Digest) -> bool {
        self.path(digest).exists()
    }

    /// Removes the code of all other artifacts and of their templates, code for another release or processor, and
    /// unfinished files of processes that have ended. Running workers keep their code. Returns the bytes freed.
    ///
    /// # Errors
    /// The directory cannot be read, or a file cannot be removed.
    pub fn retain(&self, digests: &HashSet<Digest>) -> Result<u64, CacheError> {
        let digests: HashSet<Digest> = digests.iter().copied().chain(self.templates_of(digests)).collect();
        self.open.lock().retain(|digest, _| digests.contains(digest));
        let digests: HashSet<String> = digests.iter().map(|digest| format!("{digest:x}")).collect();
        self.remove_files(|entry| match entry {
            Entry::Code { digest, fingerprint } => *fingerprint != self.fingerprint || !digests.contains(*digest),
            Entry::Scratch { .. } => entry.is_abandoned(),
            Entry::Other => false,
        })
    }

    /// Removes the oldest code until at most `limit` bytes remain, and code for another release or processor. Running
    /// workers keep their code. Returns the bytes freed.
    ///
    /// # Errors
    /// The directory cannot be read, or a file cannot be removed.
    pub fn shrink_to(&self, limit: u64) -> Result<u64, CacheError> {
        let describe = |digest| {
            let metadata = self.path(digest).metadata().ok()?;
            Some((metadata.modified().ok()?, metadata.len(), digest))
        };
        let mut files: Vec<_> = self.code_in(&self.dir)?.into_iter().filter_map(describe).collect();
        files.sort_by_key(|(modified, ..)| Reverse(*modified));

        let newest = files.into_iter().scan(limit, |room, (_, length, digest)| {
            *room = room.checked_sub(length)?;
            Some(digest)
        });
        self.retain(&newest.collect())
    }

    /// Removes unfinished files of processes that have ended.
    pub(super) fn remove_abandoned(&self) -> Result<(), CacheError> {
        self.remove_files(|entry| entry.is_abandoned()).map(drop)
    }

    /// Removes the selected files. Returns the bytes freed.
    fn remove_files(&self, is_unused: impl Fn(&Entry<'_>) -> bool) -> Result<u64, CacheError> {
        let mut freed = 0_u64;
        for entry in fs::read_dir(&self.dir).map_err(io_at("list", &self.dir))? {
            let entry = entry.map_err(io_at("list", &self.dir))?;
            if is_unused(&Entry::parse(&entry.file_name().to_string_lossy())) {
                let path = entry.path();
                let length = entry.metadata().map_or(0, |metadata| metadata.len());
                match fs::remove_file(&path) {
                    Ok(()) => freed = freed.saturating_add(length),
                    // Another process that opened the cache removed it.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(io_at("remove", &path)(error)),
                }
            }
        }
        Ok(freed)
    }
}
