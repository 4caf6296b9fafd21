//! Writes and rotates container logs, in a [`LogFormat`].

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use file_io::log_rotation::{self, numbered_path};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::disk::SpaceUsage;
use crate::log_format::{EntryEncoder, LogFormat};

/// Longest line in one entry; a longer one is split into several entries. Readers allocate memory for one line at a
/// time, and containerd, CRI-O and Docker have the same limit.
pub const LINE_LIMIT: usize = 16 * 1024;

/// Suffix of the next log file during a rotation.
const NEXT: &str = "next";

/// Size and number of a container's log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Size in bytes at which a file is rotated.
    pub size: u64,
    /// Total number of files, including the current one.
    pub files: u32,
}

impl Default for Limits {
    /// The defaults of the kubelet's `containerLogMaxSize` and `containerLogMaxFiles`.
    fn default() -> Self {
        Self { size: 10 << 20, files: 5 }
    }
}

/// Output stream of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl Stream {
    /// Both, in the order of [`Stream::index`].
    pub const ALL: [Stream; 2] = [Stream::Stdout, Stream::Stderr];

    /// Position in an array of one element per stream.
    pub fn index(self) -> usize {
        match self {
            Stream::Stdout => 0,
            Stream::Stderr => 1,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        }
    }
}

/// A container's log: the open file, rotated ones under `<path>.1`, `<path>.2` and so on, and the unfinished line of
/// each stream.
#[derive(Debug)]
pub struct Log {
    path: PathBuf,
    file: File,
    limits: Limits,
    format: LogFormat,
    unfinished: [Vec<u8>; 2],
    /// Number of entries that were lost since the last successful write.
    lost: usize,
}

impl Log {
    /// Opens the log for appending entries in the format of the CRI.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn open(path: &Path, limits: Limits) -> io::Result<Log> {
        let file = append_to(path)?;
        let unfinished = [Vec::new(), Vec::new()];
        Ok(Log { path: path.to_owned(), file, limits, format: LogFormat::Cri, unfinished, lost: 0 })
    }

    /// Sets the format of new entries.
    #[must_use]
    pub fn with_format(self, format: LogFormat) -> Log {
        Log { format, ..self }
    }

    /// Continues in the file that has the log's path now, or in a new one. A missing directory is created again.
    ///
    /// # Errors
    /// The file cannot be opened. The log then continues in the old one.
    pub fn reopen(&mut self) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        self.file = append_to(&self.path)?;
        Ok(())
    }

    /// Writes bytes of a stream.
    ///
    /// # Errors
    /// The file system refuses. The entry is lost; later ones may succeed, and an entry of our own then says how many
    /// lines are missing.
    pub fn write(&mut self, stream: Stream, mut bytes: &[u8], now: Timestamp) -> io::Result<()> {
        let mut entries = Vec::with_capacity(bytes.len() + 64);
        let encoder = EntryEncoder::new(self.format, stream, now);
        while !bytes.is_empty() {
            let pending = &mut self.unfinished[stream.index()];
            let room = LINE_LIMIT - pending.len();
            let end = bytes.iter().take(room).position(|byte| *byte == b'\n');
            let (part, rest) = bytes.split_at(end.unwrap_or(room.min(bytes.len())));
            pending.extend_from_slice(part);
            bytes = if end.is_some() { &rest[1..] } else { rest };
            if end.is_some() {
                encoder.push_line(&mut entries, pending);
                pending.clear();
            } else if pending.len() == LINE_LIMIT {
                let length = self.format.split_position(pending);
                encoder.push_part(&mut entries, &pending[..length]);
                drop(pending.drain(..length));
            }
        }
        self.append(&entries, now)
    }

    /// Writes the unfinished lines after the streams have ended. They are marked as parts, so that a reader adds
    /// no newline that the container did not write.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn finish(&mut self, now: Timestamp) -> io::Result<()> {
        let mut entries = Vec::new();
        for stream in Stream::ALL {
            let pending = std::mem::take(&mut self.unfinished[stream.index()]);
            if !pending.is_empty() {
                EntryEncoder::new(self.format, stream, now).push_part(&mut entries, &pending);
            }
        }
        self.append(&entries, now)
    }

    fn append(&mut self, entries: &[u8], now: Timestamp) -> io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let mut rest = entries;
        let written = self.report_lost(now).and_then(|()| self.put(&mut rest));
        self.lost = self.lost.saturating_add(rest.iter().filter(|byte| **byte == b'\n').count());
        written
    }

    fn report_lost(&mut self, now: Timestamp) -> io::Result<()> {
        if self.lost > 0 {
            let mut notice = Vec::new();
            let text = format!("bireme: {} lines are missing here, which could not be written to the log", self.lost);
            EntryEncoder::new(self.format, Stream::Stderr, now).push_line(&mut notice, text.as_bytes());
            self.put(&mut notice.as_slice())?;
            self.lost = 0;
        }
        Ok(())
    }

    /// Writes entries, to several files if necessary. After an error, `entries` has those that were not written.
    fn put(&mut self, entries: &mut &[u8]) -> io::Result<()> {
        let mut metadata = self.file.metadata()?;
        // Nobody could read what is written to a deleted file.
        if metadata.nlink() == 0 {
            self.reopen()?;
            metadata = self.file.metadata()?;
        }
        // Not remembered between writes, because another program may truncate the file.
        let mut size = metadata.len();
        loop {
            let (fitting, rest) = entries.split_at(log_rotation::fitting_length(size, entries, self.limits.size));
            // A partial entry would damage the next one. If it cannot be cut off, it stays.
            self.file.write_all(fitting).inspect_err(|_| self.file.set_len(size).unwrap_or_default())?;
            *entries = rest;
            if rest.is_empty() {
                return Ok(());
            }
            self.rotate()?;
            size = 0;
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        // Created before the rotation: otherwise each attempt on a full disk would remove one more of the old files.
        let next = self.path.with_added_extension(NEXT);
        let file = append_to(&next)?;
        file.set_len(0)?;
        rotate_files(&self.path, self.limits)?;
        std::fs::rename(&next, &self.path)?;
        self.file = file;
        Ok(())
    }
}

/// Opens a file for appending. Only root and its group may read what containers print.
fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

/// Renames a log's files to the next number; the oldest is overwritten. The caller creates the new current file.
///
/// # Errors
/// A file cannot be renamed.
pub fn rotate_files(path: &Path, limits: Limits) -> io::Result<()> {
    log_rotation::rotate_numbered(path, limits.files)
}

/// Opens the files of a log; returns them with their inodes, the oldest first.
pub(crate) fn files(path: &Path) -> io::Result<Vec<(File, u64)>> {
    let mut files: Vec<(File, u64)> = Vec::new();
    let mut gap = false;
    for number in 0.. {
        match File::open(numbered_path(path, number)) {
            Ok(file) => {
                gap = false;
                let inode = file.metadata()?.ino();
                // A file that is being renamed is found twice.
                if files.last().is_none_or(|(_, last)| *last != inode) {
                    files.push((file, inode));
                }
            }
            // During a rotation one name is missing.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !gap => gap = true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            Err(error) => return Err(error),
        }
    }
    files.reverse();
    Ok(files)
}

/// Measures the disk usage of a log's files.
pub fn disk_usage(path: &Path) -> io::Result<SpaceUsage> {
    files(path)?.iter().map(|(file, _)| Ok(SpaceUsage::of(&file.metadata()?))).sum()
}

/// Removes all files of a log.
///
/// # Errors
/// A file cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    for file in [path.with_added_extension(NEXT)].into_iter().chain((0..).map(|number| numbered_path(path, number))) {
        match std::fs::remove_file(&file) {
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && file.extension().is_some_and(|end| end == NEXT) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            removed => removed?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    fn check(limits: Limits, writes: &[(Stream, &[u8])], current: &Expect) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let mut log = Log::open(&path, limits).unwrap();
        let now: Timestamp = "2026-11-23T10:40:41.123456789Z".parse().unwrap();
        for (stream, bytes) in writes {
            log.write(*stream, bytes, now).unwrap();
        }
        log.finish(now).unwrap();
        current.assert_eq(&std::fs::read_to_string(&path).unwrap());
        dir
    }

    #[test]
    fn lines_are_joined_across_writes_separately_for_each_stream() {
        let writes: [(Stream, &[u8]); 4] = [
            (Stream::Stdout, b"one\ntw"),
            (Stream::Stderr, b"oops\n"),
            (Stream::Stdout, b"o\n\n"),
            (Stream::Stdout, b"no end"),
        ];
        let _dir = check(
            Limits::default(),
            &writes,
            &expect![[r#"
                2026-11-23T10:40:41.123456789Z stdout F one
                2026-11-23T10:40:41.123456789Z stderr F oops
                2026-11-23T10:40:41.123456789Z stdout F two
                2026-11-23T10:40:41.123456789Z stdout F 
                2026-11-23T10:40:41.123456789Z stdout P no end
            "#]],
        );
    }

    #[test]
    fn a_long_line_is_split_into_parts() {
        let mut line = vec![b'x'; LINE_LIMIT + 3];
        line.push(b'\n');
        let head = "2026-11-23T10:40:41.123456789Z stdout";
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let mut log = Log::open(&path, Limits::default()).unwrap();
        log.write(Stream::Stdout, &line, "2026-11-23T10:40:41.123456789Z".parse().unwrap()).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, format!("{head} P {}\n{head} F xxx\n", "x".repeat(LINE_LIMIT)));
    }

    #[test]
    fn lost_lines_are_reported_at_their_position() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let mut log = Log::open(&path, Limits { size: 50, files: 4 }).unwrap();
        let now = "2026-11-23T10:40:41.123456789Z".parse().unwrap();
        log.write(Stream::Stdout, b"1\n", now).unwrap();
        log.write(Stream::Stdout, b"2\n", now).unwrap();
        // No new file can be created, as on a full disk.
        std::fs::create_dir(dir.path().join("0.log.next")).unwrap();
        for line in [&b"3\n4\n"[..], b"5\n"] {
            assert!(log.write(Stream::Stdout, line, now).is_err());
        }
        std::fs::remove_dir(dir.path().join("0.log.next")).unwrap();
        log.write(Stream::Stdout, b"6\n", now).unwrap();
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        let gap = "stderr F bireme: 3 lines are missing here, which could not be written to the log\n";
        assert!(read("0.log.1").ends_with(gap) && read("0.log").ends_with("stdout F 6\n"), "{}", read("0.log"));
        assert!(read("0.log.2").ends_with(" 2\n") && read("0.log.3").ends_with(" 1\n"), "nothing was pushed out");
    }

    #[test]
    fn full_files_are_rotated_and_the_oldest_is_removed() {
        let lines: [(Stream, &[u8]); 5] =
            [b"1\n", b"2\n", b"3\n", b"4\n", b"5\n"].map(|line: &[u8; 2]| (Stream::Stdout, &line[..]));
        let newest = expect![[r#"
            2026-11-23T10:40:41.123456789Z stdout F 5
        "#]];
        let dir = check(Limits { size: 50, files: 3 }, &lines, &newest);
        let path = dir.path().join("0.log");
        let read =
            |name: &str| std::fs::read_to_string(dir.path().join(name)).map(|text| text.trim_end().chars().last());
        assert_eq!((read("0.log.1").unwrap(), read("0.log.2").unwrap()), (Some('4'), Some('3')));
        assert!(read("0.log.3").is_err());
        assert_eq!(files(&path).unwrap().len(), 3);
        remove(&path).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_large_write_keeps_to_the_size_and_the_number_of_files() {
        for count in [1, 3] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("0.log");
            let mut log = Log::open(&path, Limits { size: 1000, files: count }).unwrap();
            log.write(Stream::Stdout, ("x\n".repeat(500) + "last\n").as_bytes(), Timestamp::UNIX_EPOCH).unwrap();

            let files = std::fs::read_dir(dir.path()).unwrap();
            let texts: Vec<_> = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
            assert_eq!(texts.len(), count as usize);
            assert!(texts.iter().all(|text| text.len() <= 1000 && text.starts_with("1970-")), "{texts:?}");
            assert!(std::fs::read_to_string(&path).unwrap().ends_with(" last\n"));
        }
    }

    #[test]
    fn a_deleted_log_continues_in_a_new_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pod/main/0.log");
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut log = Log::open(&path, Limits::default()).unwrap();
        let now = "2026-11-23T10:40:41.123456789Z".parse().unwrap();
        log.write(Stream::Stdout, b"old\n", now).unwrap();

        std::fs::remove_dir_all(dir.path().join("pod")).unwrap();
        log.write(Stream::Stdout, b"new\n", now).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "2026-11-23T10:40:41.123456789Z stdout F new\n");
    }
}
