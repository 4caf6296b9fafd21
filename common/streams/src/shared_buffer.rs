//! Reading without a buffer for each idle stream: thousands of them share one per thread.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;

use bytes::Bytes;
use tokio::io::{AsyncRead, ReadBuf};

/// Longest chunk that is read and sent at a time; Kubernetes clients read as much.
pub(crate) const CHUNK_MAX: usize = 32 << 10;

thread_local! {
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Reads at most `most` bytes and at most [`CHUNK_MAX`]; empty at the end.
pub(crate) async fn read<R: AsyncRead + Unpin>(from: &mut R, max_length: usize) -> io::Result<Bytes> {
    poll_fn(|cx| {
        let mut buffer = BUFFER.take();
        buffer.resize(CHUNK_MAX, 0);
        let mut chunk = ReadBuf::new(&mut buffer[..max_length.min(CHUNK_MAX)]);
        let read = Pin::new(&mut *from).poll_read(cx, &mut chunk);
        let read = read.map_ok(|()| Bytes::copy_from_slice(chunk.filled()));
        BUFFER.set(buffer);
        read
    })
    .await
}
