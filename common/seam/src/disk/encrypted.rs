//! Encrypted files. Each sector is encrypted separately, as in disk encryption: AES-256 in XTS mode (IEEE 1619).
//!
//! A file begins with a block that holds its random key, wrapped by one of the operator's keys. So files can be
//! renamed, and re-encrypted one by one when the operator's key changes. Since sectors are independent, a torn or
//! reordered write does no more harm than to a plain file.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use aes::Aes256;
use aes::cipher::KeyInit;
use parking_lot::Mutex;
use xts_mode::{Xts128, get_tweak_default};

use super::{BLOCK, Disk, File};
use crate::Random;
use crate::keys::{EncryptionKeys, FileKey};

/// Unit of encryption in bytes: what a disk writes atomically.
const SECTOR: usize = 512;

/// Size of the header in bytes: a whole block, so that the content stays aligned to blocks.
pub(super) const HEADER_SIZE: u64 = BLOCK as u64;

/// First bytes of the header. The number is the format's version; the wrapped key follows.
const MAGIC: &[u8; 16] = b"bireme sealed 1\n";

/// Size of the wrapped key in bytes.
const WRAPPED_KEY_SIZE: usize = 96;

/// Bytes copied at a time when a file is re-encrypted.
const CHUNK: usize = 1 << 20;

/// The keys that encrypt and decrypt files.
#[derive(Clone, Debug)]
pub(super) struct FileEncryption {
    pub(super) keys: EncryptionKeys,
    pub(super) random: Random,
}

/// State of a file, judged by its first bytes.
enum FileState {
    /// New, or a power cut came before the header was written.
    Empty,
    Plain,
    /// Encrypted; the flag says whether with the newest key.
    Encrypted(Arc<Cipher>, bool),
}

/// Encrypts the sectors of one file.
pub(super) struct Cipher {
    xts: Xts128<Aes256>,
    /// Held while a partial sector is written, since the rest of the sector is read and written again.
    partial_write: Mutex<()>,
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cipher").finish_non_exhaustive()
    }
}

impl FileEncryption {
    fn inspect(&self, file: &File) -> io::Result<FileState> {
        let length = file.len_plain()?;
        let mut header = vec![0; usize::try_from(length).unwrap_or(BLOCK).min(BLOCK)];
        file.read_plain(0, &mut header)?;
        // The header is durable before anything follows it.
        if length <= HEADER_SIZE && header.iter().all(|byte| *byte == 0) {
            return Ok(FileState::Empty);
        }
        match header.strip_prefix(MAGIC).and_then(|rest| rest.get(..WRAPPED_KEY_SIZE)) {
            Some(wrapped) => {
                let (key, newest) = self.keys.unwrap_file_key(wrapped)?;
                Ok(FileState::Encrypted(Arc::new(Cipher::new(&key)), newest))
            }
            None => Ok(FileState::Plain),
        }
    }

    /// Initializes an empty file: writes the header if new files are encrypted.
    pub(super) fn initialize(&self, file: &File) -> io::Result<Option<Arc<Cipher>>> {
        let Some((key, wrapped)) = self.keys.generate_file_key(&self.random)? else { return Ok(None) };
        let mut header = [&MAGIC[..], &wrapped].concat();
        header.resize(BLOCK, 0);
        file.write_plain(0, &header)?;
        file.sync()?;
        Ok(Some(Arc::new(Cipher::new(&key))))
    }

    /// Returns the cipher of a file, or `None` if it is plain.
    pub(super) fn open_cipher(&self, file: &File) -> io::Result<Option<Arc<Cipher>>> {
        match self.inspect(file)? {
            FileState::Empty if self.keys.encrypts_new_files() => self.initialize(file),
            FileState::Empty => Ok(None),
            FileState::Encrypted(cipher, _) => Ok(Some(cipher)),
            FileState::Plain if self.keys.encrypts_new_files() => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the file is not encrypted, but encryption is configured",
            )),
            FileState::Plain => Ok(None),
        }
    }
}

impl Disk {
    /// Rewrites a file unless it is already encrypted with the newest key, or plain as configured. Returns whether it
    /// was rewritten. Afterwards older keys can't decrypt it. A power cut leaves either the old or the new file.
    ///
    /// # Errors
    /// Any I/O error; it wraps [`crate::keys::FileKeyError`] if the file's key is not among those given.
    pub fn reencrypt(&self, path: &Path) -> io::Result<bool> {
        let Some(encryption) = &self.encryption else { return Ok(false) };
        let file = self.open_plain(path)?;
        let old = match encryption.inspect(&file)? {
            FileState::Plain if encryption.keys.encrypts_new_files() => file,
            FileState::Encrypted(cipher, false) => File { cipher: Some(cipher), ..file },
            FileState::Empty | FileState::Plain | FileState::Encrypted(_, true) => return Ok(false),
        };
        self.replace(path, |new| {
            let length = old.len()?;
            let mut chunk = vec![0; CHUNK];
            for offset in (0..length).step_by(CHUNK) {
                let size = usize::try_from(length - offset).unwrap_or(CHUNK).min(CHUNK);
                old.read_at(offset, &mut chunk[..size])?;
                new.write_at(offset, &chunk[..size])?;
            }
            Ok(())
        })?;
        Ok(true)
    }
}

/// The whole sectors that cover a range of the file: offset and length.
fn sectors(offset: u64, length: usize) -> (u64, usize) {
    let padding = usize::try_from(offset % SECTOR as u64).unwrap_or(0);
    (offset - padding as u64, (padding + length).next_multiple_of(SECTOR))
}

impl Cipher {
    fn new(key: &FileKey) -> Self {
        let (first, second) = key.split_at(size_of::<FileKey>() / 2);
        let half = |key: &[u8]| {
            let mut half = aes::cipher::Key::<Aes256>::default();
            half.copy_from_slice(key);
            Aes256::new(&half)
        };
        Self { xts: Xts128::new(half(first), half(second)), partial_write: Mutex::default() }
    }

    /// Length of the content.
    pub(super) fn length(file: &File) -> io::Result<u64> {
        Ok(file.len_plain()?.saturating_sub(HEADER_SIZE))
    }

    pub(super) fn set_length(file: &File, length: u64) -> io::Result<()> {
        if !length.is_multiple_of(SECTOR as u64) {
            let message = format!("an encrypted file has whole sectors, not {length} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        file.set_len_plain(HEADER_SIZE + length)
    }

    pub(super) fn read(&self, file: &File, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (start, length) = sectors(offset, out.len());
        if (start, length) == (offset, out.len()) {
            file.read_plain(HEADER_SIZE + offset, out)?;
            self.decrypt(offset, out);
            return Ok(());
        }
        let mut buffer = vec![0; length];
        self.read(file, start, &mut buffer)?;
        let skip = usize::try_from(offset - start).unwrap_or(0);
        out.copy_from_slice(&buffer[skip..skip + out.len()]);
        Ok(())
    }

    pub(super) fn write(&self, file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
        let (start, length) = sectors(offset, data.len());
        if (start, length) == (offset, data.len()) {
            let mut encrypted = data.to_vec();
            self.encrypt(offset, &mut encrypted);
            return file.write_plain(HEADER_SIZE + offset, &encrypted);
        }
        let _guard = self.partial_write.lock();
        let mut buffer = vec![0; length];
        let file_length = Self::length(file)?;
        // Read the rest of the first and of the last sector, if they exist.
        for sector in [0, length - SECTOR] {
            if start + (sector as u64) < file_length {
                self.read(file, start + sector as u64, &mut buffer[sector..sector + SECTOR])?;
            }
        }
        let skip = usize::try_from(offset - start).unwrap_or(0);
        buffer[skip..skip + data.len()].copy_from_slice(data);
        self.encrypt(start, &mut buffer);
        file.write_plain(HEADER_SIZE + start, &buffer)
    }

    fn encrypt(&self, offset: u64, sectors: &mut [u8]) {
        self.xts.encrypt_area(sectors, SECTOR, u128::from(offset / SECTOR as u64), get_tweak_default);
    }

    /// Regions that were never written read as zeros, as in any file.
    fn decrypt(&self, offset: u64, sectors: &mut [u8]) {
        let first = u128::from(offset / SECTOR as u64);
        for (nth, sector) in (first..).zip(sectors.as_chunks_mut::<SECTOR>().0) {
            if sector.iter().any(|byte| *byte != 0) {
                self.xts.decrypt_sector(sector, get_tweak_default(nth));
            }
        }
    }
}

#[cfg(test)]
mod tests;
