//! Encryption of a backup file with a passphrase.
//!
//! A file starts with [`MAGIC`], a version byte, the number of PBKDF2 iterations (big endian) and a random salt.
//! PBKDF2-HMAC-SHA256 derives the file's AES-256-GCM key. The rest is a STREAM (Hoang, Reyhanitabar, Rogaway and Vizár):
//! each chunk is sealed with its index and an end marker as the nonce, so a reader notices chunks that were changed,
//! reordered or cut off. Chunk 0 is empty, and tells a wrong passphrase from later damage. The last chunk is the first
//! one after it that is not full.

use std::fmt;
use std::io::{self, Cursor, Read, Write};
use std::num::NonZeroU32;
use std::path::Path;

use anyhow::Context;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;
use ring::rand::{SecureRandom, SystemRandom};

/// First bytes of a file.
pub(super) const MAGIC: &[u8] = b"bireme encrypted backup\n";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;
/// Plain text in every chunk but the first and the last, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// Iterations for new files. Without optimization each one is far slower, so debug builds use fewer.
const ITERATIONS: u32 = if cfg!(debug_assertions) { 10_000 } else { 600_000 };
/// Maximum number of iterations in a file that is read, so that a damaged header cannot stall a restore.
const ITERATIONS_MAX: u32 = 20_000_000;

/// Minimum length of a passphrase, and maximum size of its file, in bytes.
const PASSPHRASE_MIN: usize = 12;
const PASSPHRASE_FILE_MAX: u64 = 64 << 10;

/// A passphrase, or the content of a file with a random key.
#[derive(PartialEq, Eq)]
pub struct Passphrase(Vec<u8>);

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passphrase").finish_non_exhaustive()
    }
}

impl Passphrase {
    /// Reads a passphrase from a file.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let mut bytes = Vec::new();
        let read =
            std::fs::File::open(path).and_then(|file| file.take(PASSPHRASE_FILE_MAX + 1).read_to_end(&mut bytes));
        read.with_context(|| format!("cannot read {}", path.display()))?;

        let passphrase = Self::parse(&bytes);
        anyhow::ensure!(
            passphrase.0.len() >= PASSPHRASE_MIN && bytes.len() as u64 <= PASSPHRASE_FILE_MAX,
            "{} must contain a passphrase of {PASSPHRASE_MIN} to {PASSPHRASE_FILE_MAX} bytes: generate one with \
             `head -c 32 /dev/urandom | base64`",
            path.display(),
        );
        Ok(passphrase)
    }

    /// Returns the passphrase as the password of a repository.
    pub(crate) fn text(&self) -> anyhow::Result<&str> {
        std::str::from_utf8(&self.0).ok().context(
            "backups with volumes need a passphrase that is text: generate one with `head -c 32 /dev/urandom | base64`",
        )
    }

    /// Removes what editors and shells add to a text: a byte order mark, UTF-16, CRLF and surrounding white space.
    /// Content that is not text is used as it is.
    fn parse(bytes: &[u8]) -> Self {
        let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
            let (pairs, odd) = rest.as_chunks::<2>();
            let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
            String::from_utf16(&units).ok().filter(|_| odd.is_empty())
        };
        let text = match bytes {
            [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
            [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
            _ => String::from_utf8(bytes.to_vec()).ok(),
        };
        Self(match text {
            Some(text) => text.trim_start_matches('\u{feff}').trim_ascii().replace("\r\n", "\n").into_bytes(),
            None => bytes.to_vec(),
        })
    }
}

/// The key of one file.
pub(crate) struct FileKey(pub(crate) [u8; 32]);

impl FileKey {
    /// Derives the key of a file from its header and its passphrase.
    pub(super) fn derive(mut file: impl Read, passphrase: &Passphrase) -> io::Result<Self> {
        let (iterations, salt) = read_header(&mut file)?;
        Self::from_salt(passphrase, iterations, &salt)
    }

    fn from_salt(passphrase: &Passphrase, iterations: u32, salt: &[u8]) -> io::Result<Self> {
        let iterations = NonZeroU32::new(iterations).filter(|iterations| iterations.get() <= ITERATIONS_MAX);
        let iterations = iterations.ok_or_else(|| invalid("its header is damaged"))?;
        let mut key = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, &passphrase.0, &mut key);
        Ok(Self(key))
    }

    /// Copies a file that has this key to one with a passphrase.
    pub(crate) fn reencrypt(&self, mut file: impl Read, passphrase: &Passphrase, out: impl Write) -> io::Result<()> {
        read_header(&mut file)?;
        let mut writer = EncryptingWriter::new(out, passphrase)?;
        io::copy(&mut DecryptingReader::after_header(file, self)?, &mut writer)?;
        writer.finish()
    }
}

/// Returns the number of iterations and the salt of a file.
fn read_header(source: &mut dyn Read) -> io::Result<(u32, [u8; SALT_BYTES])> {
    if read_array::<{ MAGIC.len() }>(source)? != MAGIC {
        return Err(invalid("it is not an encrypted backup"));
    }
    let [version] = read_array(source)?;
    if version != VERSION {
        return Err(invalid(&format!(
            "its encryption has version {version}, and this release reads {VERSION}: use the release that created it"
        )));
    }
    Ok((u32::from_be_bytes(read_array(source)?), read_array(source)?))
}

/// The key of one file, and the index of its next chunk.
struct StreamCipher {
    key: LessSafeKey,
    index: u64,
}

impl StreamCipher {
    fn new(key: &FileKey) -> io::Result<Self> {
        let key = UnboundKey::new(&AES_256_GCM, &key.0).map_err(|_| io::Error::other("cannot create the cipher"))?;
        Ok(Self { key: LessSafeKey::new(key), index: 0 })
    }

    fn next_nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..size_of::<u64>()].copy_from_slice(&self.index.to_be_bytes());
        nonce[NONCE_LEN - 1] = u8::from(is_last);
        self.index += 1;
        Nonce::assume_unique_for_key(nonce)
    }

    fn seal(&mut self, chunk: &mut Vec<u8>, is_last: bool) -> io::Result<()> {
        let nonce = self.next_nonce(is_last);
        let sealed = self.key.seal_in_place_append_tag(nonce, Aad::from(MAGIC), chunk);
        sealed.map_err(|_| io::Error::other("cannot encrypt a chunk"))
    }

    /// Returns `None` if the chunk is not authentic.
    fn open(&mut self, mut chunk: Vec<u8>, is_last: bool) -> Option<Vec<u8>> {
        let nonce = self.next_nonce(is_last);
        let length = self.key.open_in_place(nonce, Aad::from(MAGIC), &mut chunk).ok()?.len();
        chunk.truncate(length);
        Some(chunk)
    }
}

/// Encrypts what is written to it. The file is incomplete until [`EncryptingWriter::finish`].
pub(super) struct EncryptingWriter<W> {
    out: W,
    cipher: StreamCipher,
    chunk: Vec<u8>,
}

impl<W: Write> EncryptingWriter<W> {
    pub(super) fn new(mut out: W, passphrase: &Passphrase) -> io::Result<Self> {
        let mut salt = [0; SALT_BYTES];
        SystemRandom::new().fill(&mut salt).map_err(|_| io::Error::other("cannot generate a random salt"))?;
        out.write_all(&[MAGIC, &[VERSION], &ITERATIONS.to_be_bytes(), &salt].concat())?;

        let cipher = StreamCipher::new(&FileKey::from_salt(passphrase, ITERATIONS, &salt)?)?;
        let mut writer = Self { out, cipher, chunk: Vec::new() };
        writer.write_chunk(false)?;
        Ok(writer)
    }

    /// Writes the last chunk.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.write_chunk(true)
    }

    fn write_chunk(&mut self, is_last: bool) -> io::Result<()> {
        self.cipher.seal(&mut self.chunk, is_last)?;
        self.out.write_all(&self.chunk)?;
        self.chunk.clear();
        Ok(())
    }
}

impl<W: Write> Write for EncryptingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..length]);
        if self.chunk.len() == CHUNK_BYTES {
            self.write_chunk(false)?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Decrypts a file. It returns only authenticated bytes, and an error instead of the end if the file is truncated.
pub(super) struct DecryptingReader<R> {
    source: R,
    cipher: StreamCipher,
    chunk: Cursor<Vec<u8>>,
    has_last_chunk: bool,
}

impl<R: Read> DecryptingReader<R> {
    pub(super) fn new(mut source: R, passphrase: &Passphrase) -> io::Result<Self> {
        let key = FileKey::derive(&mut source, passphrase)?;
        Self::after_header(source, &key)
    }

    fn after_header(mut source: R, key: &FileKey) -> io::Result<Self> {
        let mut cipher = StreamCipher::new(key)?;
        let first = cipher.open(read_array::<MAX_TAG_LEN>(&mut source)?.to_vec(), false);
        let first = first.ok_or_else(|| invalid("the passphrase is wrong, or the file's header is damaged"))?;
        Ok(Self { source, cipher, chunk: Cursor::new(first), has_last_chunk: false })
    }
}

impl<R: Read> Read for DecryptingReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        const SEALED_BYTES: usize = CHUNK_BYTES + MAX_TAG_LEN;

        if self.chunk.position() == self.chunk.get_ref().len() as u64 && !self.has_last_chunk {
            let mut sealed = Vec::with_capacity(SEALED_BYTES);
            let is_last = self.source.by_ref().take(SEALED_BYTES as u64).read_to_end(&mut sealed)? < SEALED_BYTES;
            let chunk = self.cipher.open(sealed, is_last).ok_or_else(|| invalid("it is truncated or damaged"))?;
            self.chunk = Cursor::new(chunk);
            self.has_last_chunk = is_last;
        }
        self.chunk.read(out)
    }
}

fn read_array<const N: usize>(source: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    match source.read_exact(&mut bytes) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(invalid("it is truncated")),
        result => result.map(|()| bytes),
    }
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER_BYTES: usize = MAGIC.len() + 1 + 4 + SALT_BYTES + MAX_TAG_LEN;
    const SEALED_BYTES: usize = CHUNK_BYTES + MAX_TAG_LEN;

    fn passphrase() -> Passphrase {
        Passphrase::parse(b"correct horse battery")
    }

    fn encrypt(content: &[u8]) -> Vec<u8> {
        let mut file = Vec::new();
        let mut writer = EncryptingWriter::new(&mut file, &passphrase()).unwrap();
        writer.write_all(content).unwrap();
        writer.finish().unwrap();
        file
    }

    fn decrypt(file: &[u8], passphrase: &Passphrase) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        DecryptingReader::new(file, passphrase)?.read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn content_of_any_length_is_decrypted_only_with_its_passphrase() {
        for length in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
            let content = vec![7; length];
            assert!(decrypt(&encrypt(&content), &passphrase()).unwrap() == content, "{length}");
        }
        let error = decrypt(&encrypt(b"a"), &Passphrase::parse(b"another passphrase")).unwrap_err();
        assert!(error.to_string().contains("the passphrase is wrong"), "{error}");
        assert_ne!(encrypt(b"a"), encrypt(b"a"), "each file has its own salt");
    }

    #[test]
    fn a_file_of_version_1_stays_readable() {
        let text = "626972656d6520656e63727970746564206261636b75700a0100000002010101010101010101010101010101010101010101\
                    0101010101010101010101fcd5842970a9b430582be5cd5f7c7e7aa43ff59280d9e988cf3bc47a6dd8d701d67653cb1a1614";
        let file = hex::decode(text).unwrap();
        assert_eq!(decrypt(&file, &passphrase()).unwrap(), b"objects");
    }

    #[test]
    fn truncated_changed_reordered_and_extended_files_are_refused() {
        let file = encrypt(&vec![7; 2 * CHUNK_BYTES]);
        let is_refused = |file: &[u8]| decrypt(file, &passphrase()).is_err();

        for length in [3, HEADER_BYTES - 1, HEADER_BYTES, HEADER_BYTES + SEALED_BYTES, file.len() - MAX_TAG_LEN] {
            assert!(is_refused(&file[..length]), "cut at {length}");
        }
        for position in [0, MAGIC.len(), MAGIC.len() + 1, MAGIC.len() + 4, MAGIC.len() + 5, 1000, file.len() - 1] {
            let mut changed = file.clone();
            changed[position] ^= 0x80;
            assert!(is_refused(&changed), "changed at {position}");
        }
        let mut reordered = file.clone();
        reordered[HEADER_BYTES..][..2 * SEALED_BYTES].rotate_left(SEALED_BYTES);
        assert!(is_refused(&reordered));
        assert!(is_refused(&[&file[..], b"x"].concat()));
    }

    #[test]
    fn a_passphrase_does_not_depend_on_how_its_file_was_saved() {
        let text = "\u{feff}correct horse battery \r\n";
        let little_endian: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for saved in [&b"correct horse battery\n"[..], text.as_bytes(), &little_endian, &big_endian] {
            assert!(Passphrase::parse(saved) == passphrase(), "{saved:?}");
        }
        assert!(Passphrase::parse(b"two\r\nlines\r\n") == Passphrase::parse(b"two\nlines"));
        assert_eq!(Passphrase::parse(b"\x80binary\n").0, b"\x80binary\n");

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "short\n").unwrap();
        assert!(Passphrase::read(file.path()).is_err());
    }
}
