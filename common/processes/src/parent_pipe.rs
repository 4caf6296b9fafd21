//! Messages over the pipes between parent and child: one line of JSON each.

use std::io::{self, BufRead, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

/// Longest line. Certificates and keys take a few KiB.
pub const LENGTH_MAX: u64 = 256 << 10;

/// Reads one line from standard input, which stays open.
pub fn read<T: DeserializeOwned>() -> io::Result<T> {
    let mut line = Vec::new();
    // This uses the buffer of the standard library, so that data after the line can still be read later.
    let mut input = io::stdin().lock().take(LENGTH_MAX);
    input.read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}

/// Writes one line to standard output.
pub fn write<T: Serialize>(value: &T) -> io::Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    let mut out = io::stdout().lock();
    out.write_all(&line)?;
    out.flush()
}

/// Blocks until standard input ends: the parent is gone, or wants this process to stop.
pub fn wait_for_end() -> io::Result<()> {
    io::copy(&mut io::stdin().lock(), &mut io::sink()).map(drop)
}

/// Returns a channel that receives an item for each further line of the parent, which requests another report. It
/// closes when standard input ends. A thread reads the lines, since nothing else waits for standard input.
pub fn report_requests() -> mpsc::Receiver<()> {
    let (sender, requests) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut bytes = io::stdin().lock().bytes();
        // An error of reading counts as the end of the input.
        while let Some(Ok(byte)) = bytes.next() {
            if byte == b'\n' && sender.blocking_send(()).is_err() {
                return;
            }
        }
    });
    requests
}
