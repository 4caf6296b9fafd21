//! An entry of a tar archive, with its pax records.
//!
//! The tar library splits these at line feeds, so it fails on binary values that have that byte, such as the ACLs and
//! capabilities of files. Here they are split by their stated lengths.

use std::io::{self, ErrorKind, Read};
use std::ops::{Deref, DerefMut};

const HEADER_SIZE: usize = 512;

/// An entry of a [`crate::TarReader`].
pub struct TarEntry<'a, R: Read> {
    entry: tar::Entry<'a, R>,
    /// Its headers, each with its data but without padding.
    headers: Vec<u8>,
}

impl<'a, R: Read> TarEntry<'a, R> {
    pub(crate) fn new(entry: tar::Entry<'a, R>, headers: Vec<u8>) -> Self {
        Self { entry, headers }
    }

    /// Returns the keys and values of its pax records.
    ///
    /// # Errors
    /// If a record is malformed.
    pub fn pax_records(&self) -> io::Result<Vec<(&[u8], &[u8])>> {
        let (mut rest, mut records) = (pax_data(&self.headers).unwrap_or_default(), Vec::new());
        while !rest.is_empty() {
            let record = take_record(&mut rest);
            records.push(record.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "a pax record is malformed"))?);
        }
        Ok(records)
    }
}

/// Returns the data of the pax header among the headers of an entry.
fn pax_data(mut headers: &[u8]) -> Option<&[u8]> {
    loop {
        let (header, rest) = headers.split_at_checked(HEADER_SIZE)?;
        let header = tar::Header::from_byte_slice(header);
        let (data, rest) = rest.split_at_checked(usize::try_from(header.entry_size().ok()?).ok()?)?;
        match header.entry_type() {
            tar::EntryType::XHeader => return Some(data),
            tar::EntryType::GNULongName | tar::EntryType::GNULongLink => headers = rest,
            _ => return None,
        }
    }
}

/// Removes a record `LENGTH KEY=VALUE\n` from the front, whose length includes all of it.
fn take_record<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (digits, _) = split_once(rest, b' ')?;
    let record = rest.split_off(..str::from_utf8(digits).ok()?.parse().ok()?)?;
    split_once(record.get(digits.len() + 1..)?.strip_suffix(b"\n")?, b'=')
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let mut parts = bytes.splitn(2, |byte| *byte == separator);
    parts.next().zip(parts.next())
}

impl<'a, R: Read> Deref for TarEntry<'a, R> {
    type Target = tar::Entry<'a, R>;

    fn deref(&self) -> &Self::Target {
        &self.entry
    }
}

impl<R: Read> DerefMut for TarEntry<'_, R> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.entry
    }
}

impl<R: Read> Read for TarEntry<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.entry.read(buffer)
    }
}

impl<R: Read> std::fmt::Debug for TarEntry<'_, R> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TarEntry").finish_non_exhaustive()
    }
}
