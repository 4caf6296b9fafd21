//! Reads untrusted tar archives in bounded memory.
//!
//! The tar library keeps long names, pax records and sparse maps in memory, whatever their size. It reads them while it
//! advances to the next entry, so that step gets a budget of bytes.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::rc::Rc;

use crate::TarEntry;

/// Maximum size of the headers of one entry, in bytes.
const HEADERS_MAX: usize = 1 << 20;

/// The bytes of the current headers, or `None` while content is read.
type Headers = Rc<RefCell<Option<Vec<u8>>>>;

/// A tar archive that is read from a stream. Callers limit the number of entries and the size of their content.
pub struct TarReader<R: Read> {
    archive: tar::Archive<MeteredStream<R>>,
    headers: Headers,
    content_end: Rc<Cell<u64>>,
}

impl<R: Read> TarReader<R> {
    /// Wraps an uncompressed stream.
    pub fn new(stream: R) -> Self {
        let (headers, content_end) = (Headers::default(), Rc::default());
        let stream =
            MeteredStream { stream, position: 0, headers: Rc::clone(&headers), content_end: Rc::clone(&content_end) };
        Self { archive: tar::Archive::new(stream), headers, content_end }
    }

    /// Iterates over the entries. One with oversized headers is an error of the kind [`ErrorKind::FileTooLarge`].
    ///
    /// # Errors
    /// If entries were read before.
    pub fn entries(&mut self) -> io::Result<impl Iterator<Item = io::Result<TarEntry<'_, impl Read>>>> {
        // In this mode the library skips unread content by seeking, which distinguishes it from headers.
        let mut entries = self.archive.entries_with_seek()?;
        let (headers, content_end) = (&self.headers, &self.content_end);

        Ok(std::iter::from_fn(move || {
            headers.replace(Some(Vec::new()));
            let (entry, headers) = (entries.next(), headers.take().unwrap_or_default());
            Some(entry?.and_then(check_pax_size).map(|entry| {
                content_end.set(entry.raw_file_position().saturating_add(entry.size()));
                TarEntry::new(entry, headers)
            }))
        }))
    }

    /// Returns the rest of the stream.
    pub fn into_inner(self) -> R {
        self.archive.into_inner().stream
    }
}

impl<R: Read> fmt::Debug for TarReader<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TarReader").finish_non_exhaustive()
    }
}

/// Limits the pax headers that the library returns as entries, and loads when a caller asks for their records.
fn check_pax_size<R: Read>(entry: tar::Entry<'_, R>) -> io::Result<tar::Entry<'_, R>> {
    let is_pax = matches!(entry.header().entry_type(), tar::EntryType::XGlobalHeader | tar::EntryType::XHeader);
    if is_pax && entry.size() > HEADERS_MAX as u64 { Err(oversized_headers()) } else { Ok(entry) }
}

fn oversized_headers() -> io::Error {
    io::Error::new(ErrorKind::FileTooLarge, format!("an entry has more than {HEADERS_MAX} bytes of headers"))
}

/// A stream that records and limits the reads of headers. Seeking forward discards bytes, and is free.
struct MeteredStream<R> {
    stream: R,
    position: u64,
    headers: Headers,
    /// Position at which the padding of the last entry begins.
    content_end: Rc<Cell<u64>>,
}

impl<R: Read> Read for MeteredStream<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        self.position += count as u64;
        if let Some(headers) = &mut *self.headers.borrow_mut() {
            if headers.len() + count > HEADERS_MAX {
                return Err(oversized_headers());
            }
            headers.extend_from_slice(&buffer[..count]);
        }
        Ok(count)
    }
}

impl<R: Read> Seek for MeteredStream<R> {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Current(distance @ 0..) = target else { return Err(ErrorKind::NotSeekable.into()) };
        let distance = distance.unsigned_abs();

        // As in Go's reader, the stream may end without the last padding. Docker's client sends such build contexts.
        let skipped = io::copy(&mut self.stream.by_ref().take(distance), &mut io::sink())?;
        if skipped < distance && self.position + skipped < self.content_end.get() {
            return Err(io::Error::new(ErrorKind::UnexpectedEof, "unexpected EOF inside an entry"));
        }
        self.position += distance;
        Ok(self.position)
    }
}
