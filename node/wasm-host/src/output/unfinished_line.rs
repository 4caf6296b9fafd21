//! Keeps a line together that a guest writes in several parts while guests on other threads write too.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};

use super::Stream;

/// Length from which an unfinished line is written anyway: what Linux writes to a pipe atomically.
const MAX_HELD: usize = 4096;

thread_local! {
    static LINE: RefCell<Line> = const { RefCell::new(Line { is_buffered: false, held: None }) };
}

/// The output of the guest that runs on a thread.
struct Line {
    is_buffered: bool,
    /// The parts since the last line end.
    held: Option<(Stream, BytesMut)>,
}

impl Line {
    fn flush(&mut self) {
        if let Some((stream, bytes)) = self.held.take() {
            stream.enqueue(bytes.freeze());
        }
    }
}

/// Holds back this thread's unfinished line until it is dropped, at the end of a guest's turn.
pub struct LineBuffering;

impl LineBuffering {
    /// Starts buffering on this thread.
    pub fn start() -> Self {
        LINE.with_borrow_mut(|line| line.is_buffered = true);
        Self
    }
}

impl Drop for LineBuffering {
    fn drop(&mut self) {
        LINE.with_borrow_mut(|line| {
            line.flush();
            line.is_buffered = false;
        });
    }
}

/// Queues bytes, or holds them back if they do not end a line.
pub(super) fn write(stream: &Stream, bytes: Bytes) {
    LINE.with_borrow_mut(|line| {
        if line.held.as_ref().is_some_and(|(holder, _)| holder.source != stream.source) {
            line.flush();
        }

        let is_complete = !line.is_buffered || bytes.ends_with(b"\n");
        if is_complete && line.held.is_none() {
            return stream.enqueue(bytes);
        }

        let (_, held) = line.held.get_or_insert_with(|| (stream.clone(), BytesMut::new()));
        held.extend_from_slice(&bytes);
        if is_complete || held.len() >= MAX_HELD {
            line.flush();
        }
    });
}

/// Queues what this thread has held back.
pub(super) fn flush() {
    LINE.with_borrow_mut(Line::flush);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::output::{Descriptor, Source};

    fn streams() -> [Stream; 2] {
        let shared = Arc::default();
        [Descriptor::Stdout, Descriptor::Stderr]
            .map(|descriptor| Stream { shared: Arc::clone(&shared), source: Source { guest: 0, descriptor } })
    }

    fn queued(stream: &Stream) -> Vec<Bytes> {
        stream.shared.lock().chunks.iter().map(|(_, bytes)| bytes.clone()).collect()
    }

    #[test]
    fn another_thread_does_not_split_a_line() {
        let [stream, _] = streams();
        let _turn = LineBuffering::start();

        stream.push("one ".into());
        std::thread::scope(|scope| drop(scope.spawn(|| stream.push("other\n".into()))));
        stream.push("line\n".into());

        assert_eq!(queued(&stream), ["other\n", "one line\n"]);
    }

    #[test]
    fn output_without_a_line_end_is_neither_lost_nor_reordered() {
        let [stdout, stderr] = streams();
        let long = "x".repeat(MAX_HELD);
        let turn = LineBuffering::start();

        stdout.push("a".into());
        stderr.push(long.clone().into());
        assert_eq!(queued(&stdout), ["a", &long]);

        stdout.push("prompt: ".into());
        drop(turn);
        stdout.push("after".into());
        assert_eq!(queued(&stdout), ["a", &long, "prompt: ", "after"]);
    }
}
