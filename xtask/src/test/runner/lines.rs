//! The output of a child, line by line. Reading never depends on the end of the pipe, which its descendants may hold open.

use std::io::{self, BufRead, BufReader, PipeWriter, Write};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

/// Marks the end of the output, and completes an unfinished last line.
const END: &str = "\0end of output\0\n";
/// Maximum number of lines that are read ahead.
const QUEUED_LINES_MAX: usize = 1024;

/// A pipe that a thread reads.
pub(super) struct Lines {
    writer: PipeWriter,
    receiver: Receiver<String>,
}

impl Lines {
    pub(super) fn open() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        let (sender, receiver) = mpsc::sync_channel(QUEUED_LINES_MAX);
        thread::spawn(move || {
            for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line);
                match line.strip_suffix(END.trim_end()) {
                    Some("") => break,
                    Some(last) => return sender.send(last.to_owned()),
                    None => sender.send(line.into_owned())?,
                }
            }
            Ok(())
        });
        Ok(Self { writer, receiver })
    }

    /// Returns an end of the pipe for a child to write to.
    pub(super) fn writer(&self) -> io::Result<PipeWriter> {
        self.writer.try_clone()
    }

    /// Returns the next line, if one arrives in time.
    pub(super) fn next_within(&self, timeout: Duration) -> Option<String> {
        self.receiver.recv_timeout(timeout).ok()
    }

    /// Returns the rest of what has been written so far.
    pub(super) fn finish(self) -> impl Iterator<Item = String> {
        let Self { mut writer, receiver } = self;
        // The pipe may be full until the caller takes more lines.
        thread::spawn(move || writer.write_all(END.as_bytes()));
        receiver.into_iter()
    }
}
