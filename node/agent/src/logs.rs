//! Container logs: selected lines of a file, and following a log until its container ends.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use runtime_contract::log_lines::Line;
use runtime_contract::log_reader::{End, LogReader, Start};
use seam::{Seam, Timestamp};
use tokio::sync::mpsc;

use crate::pod_handle::PodHandle;

/// Interval at which a followed log is checked for new lines.
const POLL: Duration = Duration::from_millis(100);
/// Size at which a chunk is sent: a few system calls' worth of text, and all that is held of a log.
const CHUNK_SIZE: usize = 64 * 1024;

/// Selection of a log's lines: the query of `GET …/pods/x/log`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogOptions {
    /// Continue until the container ends.
    pub follow: bool,
    /// Only this many of the last lines.
    pub tail: Option<usize>,
    /// Only lines from this time on.
    pub since: Option<Timestamp>,
    /// Prefix lines with their times.
    pub timestamps: bool,
    /// Most bytes.
    pub limit: Option<usize>,
}

/// A log that is being read.
pub(crate) struct LogStream {
    reader: LogReader,
    query: LogOptions,
    /// Bytes that may still be sent.
    left: usize,
}

/// A part of a log, and whether more of it can be read now.
struct LogChunk {
    text: Vec<u8>,
    has_more: bool,
}

impl LogStream {
    fn open(path: &Path, query: LogOptions) -> io::Result<Self> {
        let from = match (query.tail, query.since) {
            (Some(lines), _) => Start::Last(lines),
            (None, Some(since)) => Start::Time(since),
            (None, None) => Start::Beginning,
        };
        let to = if query.follow { End::Open } else { End::Present };
        let left = query.limit.unwrap_or(usize::MAX);
        Ok(Self { reader: LogReader::open(path, from, to)?, query, left })
    }

    /// The next lines. `over` means that the last line is complete even without a line end.
    fn next_chunk(&mut self, over: bool) -> io::Result<LogChunk> {
        let mut text = Vec::new();
        while text.len() < CHUNK_SIZE && self.left > 0 {
            let Some(line) = self.reader.next_line()? else {
                let rest: Vec<Line> = if over { self.reader.take_unfinished().collect() } else { Vec::new() };
                rest.iter().for_each(|line| self.push_line(line, &mut text));
                return Ok(LogChunk { text, has_more: false });
            };
            self.push_line(&line, &mut text);
        }
        Ok(LogChunk { text, has_more: self.left > 0 })
    }

    fn push_line(&mut self, line: &Line, text: &mut Vec<u8>) {
        if self.query.since.is_some_and(|since| line.at().is_some_and(|at| at < since)) {
            return;
        }
        let written = line.to_bytes(self.query.timestamps);
        let cut = written.len().min(self.left);
        self.left -= cut;
        text.extend_from_slice(&written[..cut]);
    }
}

/// The end of a log as text, for termination messages: at most this many bytes.
pub(crate) fn tail(path: &Path, most: usize) -> io::Result<String> {
    /// Lines of a log that become a termination message (`FallbackToLogsOnError` in the API reference).
    const LINES: usize = 80;
    let mut source = LogStream::open(path, LogOptions { tail: Some(LINES), ..LogOptions::default() })?;
    let mut end = Vec::new();
    loop {
        let LogChunk { text, has_more } = source.next_chunk(true)?;
        end.extend(text);
        drop(end.drain(..end.len().saturating_sub(most)));
        if !has_more {
            return Ok(String::from_utf8_lossy(&end).into_owned());
        }
    }
}

/// The container whose end ends a followed log, by its pod and name.
pub(crate) type FollowedContainer = (Arc<PodHandle>, String);

/// Opens a log for [`send_log`].
pub(crate) async fn open_log(path: &Path, query: &LogOptions) -> io::Result<LogStream> {
    let (path, query) = (path.to_owned(), query.clone());
    run_blocking(move || LogStream::open(&path, query)).await
}

/// Sends a log in chunks until it ends, its reader disconnects, or the limit is reached.
pub(crate) async fn send_log(
    seam: Seam,
    path: PathBuf,
    source: LogStream,
    writer: Option<FollowedContainer>,
    chunks: mpsc::Sender<io::Result<Bytes>>,
) {
    if let Err(error) = copy(&seam, &path, source, writer, &chunks).await {
        // Fails if the reader has disconnected; then nobody needs the error.
        drop(chunks.send(Err(error)).await);
    }
}

async fn copy(
    seam: &Seam,
    path: &Path,
    mut source: LogStream,
    writer: Option<FollowedContainer>,
    chunks: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let is_running = || {
        writer.as_ref().is_some_and(|(handle, name)| {
            let files = handle.logs(name).unwrap_or_default();
            !handle.is_gone() && files.running && files.current.as_deref() == Some(path)
        })
    };
    loop {
        // Read both before the file, so that lines written meanwhile are read afterwards.
        let has_ended = !is_running();
        let old_state = file_state(path);
        let chunk;
        (source, chunk) = run_blocking(move || source.next_chunk(has_ended).map(|chunk| (source, chunk))).await?;
        if !chunk.text.is_empty() && chunks.send(Ok(chunk.text.into())).await.is_err() {
            return Ok(());
        }
        if chunk.has_more {
            continue;
        }
        if has_ended || source.left == 0 {
            return Ok(());
        }
        while file_state(path) == old_state && is_running() {
            if chunks.is_closed() {
                return Ok(());
            }
            seam.sleep(POLL).await;
        }
    }
}

/// Inode and length, by which a written or rotated file is recognised.
fn file_state(path: &Path) -> Option<(u64, u64)> {
    std::fs::metadata(path).ok().map(|metadata| (metadata.ino(), metadata.len()))
}

/// Runs blocking reads outside the async tasks.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

/// Reads a small log at once.
#[cfg(test)]
fn read_all(path: &Path, query: &LogOptions) -> String {
    let mut source = LogStream::open(path, query.clone()).unwrap();
    String::from_utf8(source.next_chunk(true).unwrap().text).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "2026-11-23T10:40:41.1Z stdout F one\n\
                       2026-11-23T10:40:42.1Z stdout P tw\n\
                       2026-11-23T10:40:42.2Z stderr F err\n\
                       2026-11-23T10:40:42.3Z stdout F o\n\
                       2026-11-23T10:40:43.1Z stdout F \n";

    fn check(query: &LogOptions, expected: &str) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        std::fs::write(&path, LOG).unwrap();
        assert_eq!(read_all(&path, query), expected, "{query:?}");
    }

    #[test]
    fn lines_are_joined_selected_and_stamped() {
        check(&LogOptions::default(), "one\nerr\ntwo\n\n");
        check(&LogOptions { tail: Some(2), ..LogOptions::default() }, "two\n\n");
        check(&LogOptions { tail: Some(0), ..LogOptions::default() }, "");
        let since = Some("2026-11-23T10:40:42.15Z".parse().unwrap());
        check(&LogOptions { since, ..LogOptions::default() }, "err\n\n");
        check(&LogOptions { limit: Some(6), ..LogOptions::default() }, "one\ner");
        let stamped = LogOptions { timestamps: true, tail: Some(1), ..LogOptions::default() };
        check(&stamped, "2026-11-23T10:40:43.1Z \n");
    }

    #[test]
    fn an_incomplete_last_line_has_no_line_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        std::fs::write(&path, format!("{LOG}2026-11-23T10:40:44.1Z stdout P no end\n")).unwrap();
        assert_eq!(read_all(&path, &LogOptions { tail: Some(2), ..LogOptions::default() }), "\nno end");
    }

    #[tokio::test]
    async fn a_followed_log_survives_rotation_and_ends_with_its_container() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        std::fs::write(&path, LOG).unwrap();
        let handle = Arc::new(PodHandle::new(Arc::default()));
        let files = |running| {
            let files = crate::pod_handle::LogFiles { current: Some(path.clone()), running, previous: None };
            handle.set_logs([("c".to_owned(), files)].into());
        };
        files(true);
        let (chunks, mut received) = mpsc::channel(16);
        let query = LogOptions { follow: true, tail: Some(1), ..LogOptions::default() };
        let seam = Seam::real();
        let writer = Some((Arc::clone(&handle), "c".to_owned()));
        let source = open_log(&path, &query).await.unwrap();
        let sending = seam.spawn("logs", send_log(seam.clone(), path.clone(), source, writer, chunks));
        assert_eq!(received.recv().await.unwrap().unwrap(), "\n");
        std::fs::rename(&path, dir.path().join("0.log.1")).unwrap();
        std::fs::write(&path, "2026-11-23T10:41:00Z stdout F fresh\n").unwrap();
        assert_eq!(received.recv().await.unwrap().unwrap(), "fresh\n");
        files(false);
        assert!(received.recv().await.is_none(), "the end of the container ends the log");
        sending.ended().await;
    }
}
