//! Finds the start of a log's last lines, searching from its end.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use crate::log_format::Entry;

/// Bytes per read.
const BLOCK: usize = 64 * 1024;
/// Most entries that are searched for the start of a requested line if another stream wrote in between.
const LOOKBACK_ENTRIES: usize = 64;

/// Returns the index of the file and the offset at which to start reading so that the last `lines` lines are complete, and
/// the number of earlier lines to skip from there. `files` has the oldest first; the newest counts up to the offset `end`.
pub(super) fn start(files: &[File], end: u64, lines: usize) -> io::Result<(usize, u64, usize)> {
    let mut search = TailSearch { missing: lines, ..TailSearch::default() };
    for (index, file) in files.iter().enumerate().rev() {
        let length = if index + 1 == files.len() { end } else { file.metadata()?.len() };
        let mut entries = ReverseEntries::new(file, length)?;
        let mut offset = entries.start;
        while let Some(begins_at) = entries.step()? {
            if search.visit(&Entry::parse(entries.entry())) {
                return Ok((index, offset, search.unwanted));
            }
            offset = begins_at;
        }
    }
    Ok((0, 0, search.unwanted))
}

/// State of the search, over all entries that were visited.
#[derive(Debug, Default)]
struct TailSearch {
    /// Requested lines whose end was not found yet.
    missing: usize,
    /// Other lines that end among the visited entries.
    unwanted: usize,
    /// For each stream that was seen: whether its earliest visited entry belongs to a requested line, which may have
    /// started before.
    wanted: [Option<bool>; 2],
    /// Entries that were visited after the ends of all requested lines had been found.
    beyond: usize,
}

impl TailSearch {
    /// Visits the preceding entry; returns `true` if no requested line has a part in it or before it.
    fn visit(&mut self, entry: &Entry<'_>) -> bool {
        let stream = entry.stream.index();
        // An unfinished line ends with its last part.
        let ends_line = entry.is_full || self.wanted[stream].is_none();
        if ends_line && self.missing > 0 {
            self.missing -= 1;
            self.wanted[stream] = Some(true);
            return false;
        }
        if ends_line {
            self.wanted[stream] = Some(false);
        }
        if self.missing > 0 {
            return false;
        }
        self.beyond += 1;
        let is_over = !self.wanted.contains(&Some(true)) || self.beyond > LOOKBACK_ENTRIES;
        self.unwanted += usize::from(ends_line && !is_over);
        is_over
    }
}

/// Iterates over the entries of a file in reverse.
struct ReverseEntries<'a> {
    file: &'a File,
    /// Offset of `bytes` in the file.
    from: u64,
    /// Bytes that were read, up to the end of the current entry.
    bytes: Vec<u8>,
    /// Offset of the current entry.
    start: u64,
}

impl<'a> ReverseEntries<'a> {
    /// Starts after the last entry that is complete before the offset `end`.
    fn new(file: &'a File, end: u64) -> io::Result<Self> {
        let mut entries = Self { file, from: end, bytes: Vec::new(), start: end };
        loop {
            if let Some(end) = entries.bytes.iter().rposition(|byte| *byte == b'\n') {
                entries.bytes.truncate(end + 1);
                break;
            }
            if !entries.read()? {
                entries.bytes.clear();
                break;
            }
        }
        entries.start = entries.from + entries.bytes.len() as u64;
        Ok(entries)
    }

    /// Reads the preceding block; returns `false` at the start of the file.
    fn read(&mut self) -> io::Result<bool> {
        let length = BLOCK.min(usize::try_from(self.from).unwrap_or(BLOCK));
        let mut block = vec![0; length];
        self.from -= length as u64;
        self.file.read_exact_at(&mut block, self.from)?;
        block.append(&mut self.bytes);
        self.bytes = block;
        Ok(length > 0)
    }

    /// Moves to the preceding entry; returns its offset.
    fn step(&mut self) -> io::Result<Option<u64>> {
        self.bytes.truncate(usize::try_from(self.start - self.from).unwrap_or(usize::MAX));
        loop {
            let text = self.bytes.strip_suffix(b"\n").unwrap_or(&self.bytes);
            if let Some(before) = text.iter().rposition(|byte| *byte == b'\n') {
                self.start = self.from + before as u64 + 1;
                return Ok(Some(self.start));
            }
            if !self.read()? {
                self.start = self.from;
                return Ok((!self.bytes.is_empty()).then_some(self.start));
            }
        }
    }

    /// The current entry without its newline.
    fn entry(&self) -> &[u8] {
        let entry = &self.bytes[usize::try_from(self.start - self.from).unwrap_or_default()..];
        entry.strip_suffix(b"\n").unwrap_or(entry)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Checks for a log of these entries at which entry reading starts, and how many lines are skipped.
    fn check(entries: &[&str], lines: usize, from: usize, skipped: usize) {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(entries.concat().as_bytes()).unwrap();
        let (_, offset, unwanted) = start(&[file], entries.concat().len() as u64, lines).unwrap();
        let expected = entries[..from].concat().len() as u64;
        assert_eq!((offset, unwanted), (expected, skipped), "the last {lines} of {entries:?}");
    }

    #[test]
    fn the_last_lines_are_complete() {
        let lines = ["t stdout F a\n", "t stdout F b\n", "t stdout F c\n"];
        for wanted in 0..=3 {
            check(&lines, wanted, 3 - wanted, 0);
        }
        check(&lines, 9, 0, 0);
        check(&[], 1, 0, 0);
        let parts = ["t stdout F a\n", "t stdout P b\n", "t stderr F x\n", "t stdout F c\n"];
        check(&parts, 1, 1, 1);
        check(&parts, 2, 0, 1);
        let unfinished = ["t stdout F a\n", "t stdout F b\n", "t stdout P c\n", "t stdout F hal"];
        check(&unfinished, 1, 2, 0);
    }

    #[test]
    fn entries_are_found_across_blocks() {
        let long = format!("t stdout F {}\n", "x".repeat(BLOCK - 100));
        let entries = vec![long.as_str(); 5];
        for wanted in 0..=5 {
            check(&entries, wanted, 5 - wanted, 0);
        }
    }
}
