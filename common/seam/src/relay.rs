//! Copies bytes between two connections in both directions, each until its own end of stream.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes copied at a time.
const BUFFER_SIZE: usize = 64 << 10;

thread_local! {
    /// All connections of a thread share this read buffer, so that thousands of idle ones hold none.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Copies in both directions until both streams have ended, or one connection fails. A side that doesn't read blocks
/// the other one.
///
/// # Errors
/// The I/O error of the connection that failed.
pub async fn copy_bidirectional<A, B>(mut a: A, mut b: B) -> io::Result<()>
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    copy_both(&mut a, &mut b, &mut Direction::Reading).await
}

/// Copies like [`copy_bidirectional`]. If the client's connection fails, what it has sent is still delivered, while the
/// target's data is discarded. That lasts until the target closes its connection or `limit`, which starts then, resolves.
///
/// # Errors
/// The I/O error of the connection that failed first.
pub async fn copy_and_drain<A, B>(mut client: A, mut target: B, limit: impl Future<Output = ()>) -> io::Result<()>
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let mut input = Direction::Reading;
    let Err(error) = copy_both(&mut client, &mut target, &mut input).await else { return Ok(()) };

    let mut output = Direction::Reading;
    let drained = poll_fn(|cx| {
        while let Poll::Ready(Err(_)) = input.poll(cx, &mut client, &mut target) {
            input = if matches!(input, Direction::Closing) { Direction::Done } else { Direction::Closing };
        }
        output.poll(cx, &mut target, &mut tokio::io::sink())
    });
    tokio::select! {
        biased;
        () = limit => {}
        _ = drained => {}
    }
    Err(error)
}

async fn copy_both<A, B>(a: &mut A, b: &mut B, a_to_b: &mut Direction) -> io::Result<()>
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let mut b_to_a = Direction::Reading;
    poll_fn(|cx| {
        let a_to_b = a_to_b.poll(cx, a, b)?;
        let b_to_a = b_to_a.poll(cx, b, a)?;
        if a_to_b.is_ready() && b_to_a.is_ready() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}

/// State of one direction.
enum Direction {
    /// Waits for data.
    Reading,
    /// Written data may still be in a buffer of the target.
    Flushing,
    /// The bytes from the given offset on are still to be written.
    Writing(Vec<u8>, usize),
    /// The source has ended; the target is to be shut down.
    Closing,
    Done,
}

impl Direction {
    fn poll<R, W>(&mut self, cx: &mut Context<'_>, source: &mut R, target: &mut W) -> Poll<io::Result<()>>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        loop {
            *self = match self {
                Self::Reading => ready!(transfer(cx, source, target))?,
                Self::Flushing => match transfer(cx, source, target)? {
                    Poll::Ready(next) => next,
                    Poll::Pending => {
                        ready!(Pin::new(&mut *target).poll_flush(cx))?;
                        Self::Reading
                    }
                },
                Self::Writing(rest, sent) => {
                    *sent += write_available(cx, target, &rest[*sent..])?;
                    if *sent < rest.len() {
                        return Poll::Pending;
                    }
                    Self::Flushing
                }
                Self::Closing => {
                    ready!(Pin::new(&mut *target).poll_shutdown(cx))?;
                    Self::Done
                }
                Self::Done => return Poll::Ready(Ok(())),
            };
        }
    }
}

/// Reads once, and writes as much as possible without waiting.
fn transfer<R, W>(cx: &mut Context<'_>, source: &mut R, target: &mut W) -> Poll<io::Result<Direction>>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let mut buffer = BUFFER.take();
    buffer.resize(BUFFER_SIZE, 0);
    let mut chunk = ReadBuf::new(&mut buffer);
    let read = Pin::new(source).poll_read(cx, &mut chunk);
    let outcome = read.map(|read| {
        read?;
        let chunk = chunk.filled();
        if chunk.is_empty() {
            return Ok(Direction::Closing);
        }
        let sent = write_available(cx, target, chunk)?;
        Ok(if sent == chunk.len() { Direction::Flushing } else { Direction::Writing(chunk[sent..].to_vec(), 0) })
    });
    BUFFER.set(buffer);
    outcome
}

/// Writes as much as possible without waiting; returns the number of bytes.
fn write_available<W: AsyncWrite + Unpin>(cx: &mut Context<'_>, target: &mut W, bytes: &[u8]) -> io::Result<usize> {
    let mut sent = 0;
    while sent < bytes.len() {
        match Pin::new(&mut *target).poll_write(cx, &bytes[sent..])? {
            Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(written) => sent += written,
            Poll::Pending => break,
        }
    }
    Ok(sent)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn each_direction_ends_separately_and_loses_nothing() {
        // Pipes smaller than the buffer, so that data is written in parts.
        let (mut client, client_end) = duplex(1000);
        let (server_end, mut server) = duplex(700);
        let sent: Vec<u8> = (0..300_000_u32).map(|n| u8::try_from(n % 251).unwrap()).collect();
        let request = async {
            client.write_all(&sent).await.unwrap();
            client.shutdown().await.unwrap();
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            response
        };
        let response = async {
            let mut received = Vec::new();
            server.read_to_end(&mut received).await.unwrap();
            server.write_all(received.len().to_string().as_bytes()).await.unwrap();
            server.shutdown().await.unwrap();
            received
        };
        let (result, response, received) = tokio::join!(copy_bidirectional(client_end, server_end), request, response);
        result.unwrap();
        assert!(received == sent, "{} bytes", received.len());
        assert_eq!(response, "300000");
    }

    #[tokio::test]
    async fn the_data_of_a_client_that_is_gone_is_delivered() {
        let (mut client, client_end) = duplex(300_000);
        let (server_end, mut server) = duplex(700);
        client.write_all(&vec![1; 300_000]).await.unwrap();
        drop(client);
        let slow_server = async move {
            server.write_all(&[2; 5000]).await.unwrap();
            server.read_to_end(&mut Vec::new()).await.unwrap()
        };
        let (result, received) =
            tokio::join!(copy_and_drain(client_end, server_end, std::future::pending()), slow_server);
        assert_eq!((result.unwrap_err().kind(), received), (io::ErrorKind::BrokenPipe, 300_000));

        let (server_end, mut never_closes) = duplex(700);
        never_closes.write_all(b"output").await.unwrap();
        let (client_end, _) = duplex(1);
        assert!(copy_and_drain(client_end, server_end, std::future::ready(())).await.is_err());
    }
}
