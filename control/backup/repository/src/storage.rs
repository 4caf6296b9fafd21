//! The place where a repository keeps its files.

use std::fmt::Debug;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

/// Files with names such as `data/3f/3f09…`. Errors name the file.
#[allow(clippy::missing_errors_doc, reason = "the errors are those of the storage")]
pub trait Storage: Debug + Send + Sync + 'static {
    /// Describes the location for messages.
    fn location(&self) -> String;

    /// Lists the names and sizes of the file with this name, or of all files below this directory.
    fn list(&self, name: &str) -> io::Result<Vec<(String, u64)>>;

    /// Reads a file, or the part of it that lies in a range. The error for a missing file has the kind `NotFound`.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes>;

    /// Writes a file atomically and durably.
    fn write(&self, name: &str, content: Bytes) -> io::Result<()>;

    /// Deletes a file if it exists.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// A directory that only its owner can enter.
#[derive(Debug)]
pub struct Directory(pub PathBuf);

fn failed<'a>(attempt: &'a str, path: &'a Path) -> impl Fn(io::Error) -> io::Error + 'a {
    move |cause| io::Error::new(cause.kind(), format!("cannot {attempt} {}: {cause}", path.display()))
}

impl Storage for Directory {
    fn location(&self) -> String {
        self.0.display().to_string()
    }

    fn list(&self, name: &str) -> io::Result<Vec<(String, u64)>> {
        let path = self.0.join(name);
        let metadata = match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            metadata => metadata.map_err(failed("read", &path))?,
        };
        if !metadata.is_dir() {
            return Ok(vec![(name.to_owned(), metadata.len())]);
        }

        let mut files = Vec::new();
        for entry in fs::read_dir(&path).map_err(failed("list", &path))? {
            let child = entry.map_err(failed("list", &path))?.file_name();
            files.extend(self.list(&format!("{name}/{}", child.to_string_lossy()))?);
        }
        Ok(files)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let path = self.0.join(name);
        let read = || {
            let Some(range) = range else { return fs::read(&path) };
            let length = range.end - range.start;
            let (mut file, mut content) = (File::open(&path)?, Vec::with_capacity(length.try_into().unwrap_or(0)));
            file.seek(SeekFrom::Start(range.start))?;
            file.take(length).read_to_end(&mut content).map(|_| content)
        };
        read().map(Bytes::from).map_err(failed("read", &path))
    }

    fn write(&self, name: &str, content: Bytes) -> io::Result<()> {
        let path = self.0.join(name);
        let temporary = path.with_added_extension("new");
        let written = path.parent().map_or(Ok(()), create_durably);
        written
            .and_then(|()| file_io::write_durably(&path, &content, file_io::OWNER_ONLY))
            // On a full disk, the temporary file would take the last space that a smaller backup or a pruning needs.
            .inspect_err(|_| drop(fs::remove_file(temporary)))
            .map_err(failed("write", &path))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.0.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            // An index must not come back after a power failure if its packs stay deleted.
            removed => removed.and_then(|()| file_io::sync_parent(&path)).map_err(failed("delete", &path)),
        }
    }
}

fn create_durably(directory: &Path) -> io::Result<()> {
    if directory.as_os_str().is_empty() || directory.is_dir() {
        return Ok(());
    }
    directory.parent().map_or(Ok(()), create_durably)?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    file_io::sync_parent(directory)
}
