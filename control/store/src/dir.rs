//! The directory of one member: its lock and its format.

use std::io;
use std::path::{Path, PathBuf};

use seam::disk::{BLOCK, Lock, TEMPORARY_EXTENSION};
use seam::keys::FileKeyError;
use seam::{Disk, EncryptionKeys, Seam};

use crate::error::OpenError;

/// Version of the directory: its files and how they relate. Each format inside has its own version besides.
pub(crate) const FORMAT: u32 = 2;
/// Oldest version that this release reads.
pub(crate) const FORMAT_OLDEST: u32 = 1;
const FORMAT_TEXT: &str = "bireme store format ";

/// The checkpoint's file.
pub(crate) const STATE: &str = "state.redb";
/// Prefix of the log's files; a number follows.
pub(crate) const LOG: &str = "log";
/// The log's file in format 1.
pub(crate) const OLD_LOG: &str = "raft.redb";
const LOCK: &str = "lock";
pub(crate) const FORMAT_FILE: &str = "format";

/// An open store directory, locked until this is dropped.
#[derive(Debug)]
pub(crate) struct StoreDir {
    path: PathBuf,
    /// The format at the time of opening.
    format: u32,
    _lock: Lock,
}

impl StoreDir {
    /// Opens and locks the directory, created if missing. An empty directory gets the newest format.
    pub(crate) fn open(disk: &Disk, path: &Path) -> Result<Self, OpenError> {
        let io_error = |operation| {
            let dir = path.to_owned();
            move |source| OpenError::System { dir, operation, source }
        };
        disk.create_dir_all(path).map_err(io_error("create the directory"))?;
        let lock = disk
            .lock(&path.join(LOCK), &format!("{}\n", std::process::id()))
            .map_err(io_error("take the lock file"))?
            .map_err(|holder| OpenError::InUse { dir: path.to_owned(), pid: holder.trim().parse().ok() })?;
        let format_file = path.join(FORMAT_FILE);
        let format = match disk.read(&format_file) {
            Ok(text) => check_format(path, &text)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if disk.exists(&path.join(STATE)).map_err(io_error("look for the checkpoint"))? {
                    let what = format!("it is missing, but {STATE} exists");
                    return Err(OpenError::Damaged { dir: path.to_owned(), file: FORMAT_FILE, what });
                }
                write_format(disk, &format_file).map_err(io_error("write the format file"))?;
                FORMAT
            }
            Err(source) => return Err(io_error("read the format file")(source)),
        };
        Ok(Self { path: path.to_owned(), format, _lock: lock })
    }

    /// Whether the directory has an older format than the newest.
    pub(crate) fn is_old(&self) -> bool {
        self.format < FORMAT
    }

    /// Records that all files now have the newest format.
    pub(crate) fn mark_current_format(&self, disk: &Disk) -> io::Result<()> {
        write_format(disk, &self.file(FORMAT_FILE))
    }

    /// Returns the seam with a disk that encrypts with the newest key, or not at all if there is none. Existing files
    /// are re-encrypted where necessary.
    pub(crate) fn apply_keys(&self, seam: Seam, keys: &EncryptionKeys) -> Result<Seam, OpenError> {
        let disk = seam.disk().with_keys(keys.clone(), seam.random().clone());
        let io_error = |operation| move |source| OpenError::System { dir: self.path.clone(), operation, source };
        for path in disk.files(&self.path).map_err(io_error("list its files"))? {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if [LOCK, FORMAT_FILE].contains(&name.as_str()) {
                continue;
            }
            if path.extension().is_some_and(|extension| extension == TEMPORARY_EXTENSION) {
                disk.remove(&path).map_err(io_error("remove a file that was never finished"))?;
                continue;
            }
            match disk.reencrypt(&path) {
                Ok(true) => tracing::info!(name, "store file rewritten for the configured encryption key"),
                Ok(false) => {}
                Err(error) if error.get_ref().is_some_and(|inner| inner.is::<FileKeyError>()) => {
                    return Err(OpenError::Locked { dir: self.path.clone(), file: name, what: error.to_string() });
                }
                Err(source) => return Err(io_error("re-encrypt a file")(source)),
            }
        }
        Ok(seam.with_disk(disk))
    }

    /// Returns the seam with a disk that reads the files as they are, encrypted or not. Nothing is re-encrypted.
    pub(crate) fn use_keys(&self, seam: Seam, keys: &EncryptionKeys) -> Seam {
        let with_keys = |keys| seam.disk().with_keys(keys, seam.random().clone());
        let plain = with_keys(EncryptionKeys::none());
        let state = self.file(STATE);
        let is_plain = plain.exists(&state).is_ok_and(|exists| exists) && plain.open(&state).is_ok();

        let disk = if is_plain { plain } else { with_keys(keys.clone()) };
        seam.with_disk(disk)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The error for a damaged file.
    pub(crate) fn damaged(&self, file: &'static str, what: String) -> OpenError {
        OpenError::Damaged { dir: self.path.clone(), file, what }
    }

    /// Converts an I/O error of a file: `InvalidData` and `UnexpectedEof` mean that the file is damaged.
    pub(crate) fn error(&self, file: &'static str, operation: &'static str, source: io::Error) -> OpenError {
        let dir = self.path.clone();
        match source.kind() {
            _ if source.get_ref().is_some_and(|inner| inner.is::<FileKeyError>()) => {
                OpenError::Locked { dir, file: file.to_owned(), what: source.to_string() }
            }
            io::ErrorKind::InvalidData => self.damaged(file, source.to_string()),
            io::ErrorKind::UnexpectedEof => self.damaged(file, "it is truncated".to_owned()),
            _ => OpenError::System { dir, operation, source },
        }
    }
}

/// The format of a directory that this release can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryFormat {
    /// The newest.
    Current,
    /// An older one, which the next start converts.
    Older(u32),
}

/// Reads the format of a store directory, which may be in use. `None` if there is no store.
///
/// # Errors
/// This release cannot read it.
pub fn directory_format(path: &Path) -> Result<Option<DirectoryFormat>, OpenError> {
    let text = match Disk::real().read(&path.join(FORMAT_FILE)) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            return Err(OpenError::System { dir: path.to_owned(), operation: "read the format file", source });
        }
    };
    let format = check_format(path, &text)?;
    Ok(Some(if format == FORMAT { DirectoryFormat::Current } else { DirectoryFormat::Older(format) }))
}

/// Checks that the keys decrypt a store directory, which may be in use. Nothing is changed.
///
/// # Errors
/// [`OpenError::Locked`] if they do not.
pub fn check_keys(path: &Path, keys: &EncryptionKeys, seam: &Seam) -> Result<(), OpenError> {
    let (disk, file) = (seam.disk().with_keys(keys.clone(), seam.random().clone()), path.join(STATE));
    // Opening would create a missing file, and write the header of an empty one.
    if !disk.length(&file).is_ok_and(|length| length > BLOCK as u64) {
        return Ok(());
    }
    match disk.open(&file) {
        Err(error) if error.get_ref().is_some_and(|inner| inner.is::<FileKeyError>()) => {
            Err(OpenError::Locked { dir: path.to_owned(), file: STATE.to_owned(), what: error.to_string() })
        }
        // The file is plain, and the next start encrypts it.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(()),
        Err(source) => Err(OpenError::System { dir: path.to_owned(), operation: "open the checkpoint", source }),
        Ok(_) => Ok(()),
    }
}

fn write_format(disk: &Disk, file: &Path) -> io::Result<()> {
    disk.write_durably(file, format!("{FORMAT_TEXT}{FORMAT}\n").as_bytes())
}

fn check_format(path: &Path, text: &[u8]) -> Result<u32, OpenError> {
    let text = String::from_utf8_lossy(text);
    let parsed = text.trim().strip_prefix(FORMAT_TEXT.trim()).and_then(|rest| rest.trim().parse().ok());
    match parsed {
        Some(version @ FORMAT_OLDEST..=FORMAT) => Ok(version),
        Some(version) => {
            let dir = path.to_owned();
            Err(OpenError::OtherFormat { dir, found: version, oldest: FORMAT_OLDEST, newest: FORMAT })
        }
        None => {
            let what = format!("its content is {text:?}");
            Err(OpenError::Damaged { dir: path.to_owned(), file: FORMAT_FILE, what })
        }
    }
}
