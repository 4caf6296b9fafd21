//! Reads untrusted tar archives in bounded memory.
//!
//! The tar library keeps long names, pax records and sparse maps in memory, whatever their size. It reads them while it
//! advances to the next entry, so that step gets a budget of bytes.

use std::cell::Cell;
use std::fmt;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::rc::Rc;

/// Maximum size of the headers of one entry, in bytes.
const HEADERS_MAX: u64 = 1 << 20;

/// The number of bytes that the current headers may still have, or `None` while content is read.
type HeaderBudget = Rc<Cell<Option<u64>>>;

/// A tar archive that is read from a stream. Callers limit the number of entries and the size of their content.
pub struct TarReader<R: Read> {
    archive: tar::Archive<MeteredStream<R>>,
    budget: HeaderBudget,
    content_end: Rc<Cell<u64>>,
}

impl<R: Read> TarReader<R> {
    /// Wraps an uncompressed stream.
    pub fn new(stream: R) -> Self {
        let (budget, content_end) = (HeaderBudget::default(), Rc::default());
        let stream =
            MeteredStream { stream, position: 0, budget: Rc::clone(&budget), content_end: Rc::clone(&content_end) };
        Self { archive: tar::Archive::new(stream), budget, content_end }
    }

    /// Iterates over the entries. One with oversized headers is an error of the kind [`ErrorKind::FileTooLarge`].
    ///
    /// # Errors
    /// If entries were read before.
    pub fn entries(&mut self) -> io::Result<impl Iterator<Item = io::Result<tar::Entry<'_, impl Read>>>> {
        // In this mode the library skips unread content by seeking, which distinguishes it from headers.
        let mut entries = self.archive.entries_with_seek()?;
        let (budget, content_end) = (&self.budget, &self.content_end);

        Ok(std::iter::from_fn(move || {
            budget.set(Some(HEADERS_MAX));
            let entry = entries.next();
            budget.set(None);
            let entry = entry?.and_then(check_pax_size);
            Some(entry.inspect(|entry| content_end.set(entry.raw_file_position().saturating_add(entry.size()))))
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
    if is_pax && entry.size() > HEADERS_MAX { Err(oversized_headers()) } else { Ok(entry) }
}

fn oversized_headers() -> io::Error {
    io::Error::new(ErrorKind::FileTooLarge, format!("an entry has more than {HEADERS_MAX} bytes of headers"))
}

/// A stream whose reads are charged to a budget. Seeking forward discards bytes, and is free.
struct MeteredStream<R> {
    stream: R,
    position: u64,
    budget: HeaderBudget,
    /// Position at which the padding of the last entry begins.
    content_end: Rc<Cell<u64>>,
}

impl<R: Read> Read for MeteredStream<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        self.position += count as u64;
        if let Some(budget) = self.budget.get() {
            self.budget.set(Some(budget.checked_sub(count as u64).ok_or_else(oversized_headers)?));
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
