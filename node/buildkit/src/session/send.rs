//! The transfer of archives and directories to the client. A directory uses the packets of [`super::receive`], with
//! the roles reversed.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

use builder::contract::FileInfo;
use bytes::Bytes;
use futures::future::try_join;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderName};
use tokio::io::AsyncRead;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::receive::{next_packet, unexpected};
use super::{Session, io_error, messages, stat};
use crate::limits::{CHUNK_BYTES_MAX, OPEN_FILES_MAX, QUEUED_PACKETS_MAX};
use crate::proto::Empty;
use crate::proto::session::{Packet, PacketType};

const DIFF_COPY: &str = "/moby.filesync.v1.FileSend/DiffCopy";
const EXPORTER_HEADER: HeaderName = HeaderName::from_static("buildkit-attachable-exporter-id");

/// An entry of a directory, with the path of its content on the node.
type Entry = (FileInfo, Option<PathBuf>);

impl Session {
    /// Sends a byte stream to the output at this position, and waits until the client has written it.
    pub(crate) async fn send_archive(
        &self,
        exporter: usize,
        archive: impl AsyncRead + Send + 'static,
    ) -> io::Result<()> {
        let call = self.streaming::<_, Empty>(DIFF_COPY, headers(exporter), messages(archive).boxed());
        call.await.map_err(io_error)?.message().await.map(drop).map_err(io_error)
    }

    /// Sends files to the output at this position, and waits until the client has written them.
    pub(crate) async fn send_directory(&self, exporter: usize, entries: &[Entry]) -> io::Result<()> {
        // The listing is part of the request, because the client says nothing before it has seen a file.
        let (outgoing, contents) = mpsc::channel(QUEUED_PACKETS_MAX);
        let packets = listing(entries).chain(ReceiverStream::new(contents));
        let mut incoming = self.streaming(DIFF_COPY, headers(exporter), packets.boxed()).await.map_err(io_error)?;

        // The client asks for each file at most once, so its requests are always read, however slow the files are.
        let (requests, requested) = mpsc::channel(entries.len().max(1));
        let send_files = ReceiverStream::new(requested)
            .map(Ok)
            .try_for_each_concurrent(OPEN_FILES_MAX, |(id, path)| send_file(id, path, &outgoing))
            .boxed();
        try_join(receive_requests(&mut incoming, entries, requests), send_files).await?;

        outgoing.send(Packet { r#type: PacketType::Fin.into(), ..Default::default() }).await.ok();
        drop(outgoing);
        incoming.message().await.map(drop).map_err(io_error)
    }
}

fn headers(exporter: usize) -> HeaderMap {
    HeaderMap::from_iter([(EXPORTER_HEADER, exporter.into())])
}

/// Returns a packet for each entry, and an empty one as the end.
fn listing(entries: &[Entry]) -> impl Stream<Item = Packet> + use<> {
    let stats: Vec<_> = entries.iter().map(|(info, _)| Some(stat::encode(info))).chain([None]).collect();
    stream::iter(stats).map(|stat| Packet { r#type: PacketType::Stat.into(), stat, ..Default::default() })
}

/// Queues the files that the client asks for, until it announces the end.
async fn receive_requests(
    incoming: &mut Streaming<Packet>,
    entries: &[Entry],
    requests: mpsc::Sender<(u32, Option<PathBuf>)>,
) -> io::Result<()> {
    loop {
        let packet = next_packet(incoming).await?;
        match (packet.r#type(), entries.get(packet.id as usize)) {
            (PacketType::Fin, _) => return Ok(()),
            (PacketType::Request, Some((_, path))) => {
                requests.try_send((packet.id, path.clone())).map_err(|_| unexpected(&packet))?;
            }
            _ => return Err(unexpected(&packet)),
        }
    }
}

/// Sends the chunks of a file, and an empty one as its end. An entry without a path is empty.
async fn send_file(id: u32, path: Option<PathBuf>, outgoing: &mpsc::Sender<Packet>) -> io::Result<()> {
    let send = |data| outgoing.send(Packet { r#type: PacketType::Data.into(), id, data, stat: None });

    if let Some(path) = path {
        let failed = |error: io::Error| io::Error::new(error.kind(), format!("read {}: {error}", path.display()));
        let to_open = path.clone();
        let mut next = spawn_blocking(move || read_chunk(File::open(to_open)?));
        loop {
            let (chunk, rest) = next.await?.map_err(failed)?;
            // If the call has ended, its next response says why.
            let is_sent = !chunk.is_empty() && send(chunk).await.is_ok();
            match rest {
                Some(file) if is_sent => next = spawn_blocking(move || read_chunk(file)),
                _ => break,
            }
        }
    }
    send(Bytes::new()).await.ok();
    Ok(())
}

/// Reads a chunk, and returns the file if it may have more. So a small file needs only one turn on another thread.
fn read_chunk(file: File) -> io::Result<(Bytes, Option<File>)> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES_MAX);
    let length = (&file).take(CHUNK_BYTES_MAX as u64).read_to_end(&mut chunk)?;
    Ok((chunk.into(), (length == CHUNK_BYTES_MAX).then_some(file)))
}
