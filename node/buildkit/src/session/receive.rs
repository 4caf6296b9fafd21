//! The transfer of a directory from the client.
//!
//! The client lists the directory. The server then requests files by their positions in that listing, and the client
//! sends their chunks, several files at a time. The server announces the end, and the client confirms it.

use std::collections::HashSet;
use std::io;

use builder::contract::{FILES_IN_FLIGHT_MAX, FileInfo, Filter, Transfer};
use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{Session, io_error, stat};
use crate::proto::session::{Packet, PacketType};

const DIFF_COPY: &str = "/moby.filesync.v1.FileSync/DiffCopy";

/// A transfer in progress. Dropping it cancels the call.
pub(super) struct DirectoryTransfer {
    outgoing: mpsc::Sender<Packet>,
    incoming: Streaming<Packet>,
    is_listed: bool,
}

impl DirectoryTransfer {
    pub(super) async fn open(session: &Session, name: &str, filter: &Filter) -> io::Result<Self> {
        let mut headers = HeaderMap::new();
        append_values(&mut headers, "dir-name", &[name.to_owned()])?;
        append_values(&mut headers, "followpaths", &filter.paths)?;
        append_values(&mut headers, "exclude-patterns", &filter.excludes)?;

        // The queue holds the requests of all files in flight, so a request never waits while chunks are to be read.
        let (outgoing, requests) = mpsc::channel(FILES_IN_FLIGHT_MAX);
        let requests = ReceiverStream::new(requests).boxed();
        let incoming = session.streaming(DIFF_COPY, headers, requests).await.map_err(io_error)?;
        Ok(Self { outgoing, incoming, is_listed: false })
    }

    async fn send(&mut self, kind: PacketType, id: u32) {
        // If the call has ended, its next response says why.
        self.outgoing.send(Packet { r#type: kind.into(), id, ..Default::default() }).await.ok();
    }

    async fn receive(&mut self, expected: PacketType) -> io::Result<Packet> {
        let packet = next_packet(&mut self.incoming).await?;
        if packet.r#type() == expected { Ok(packet) } else { Err(unexpected(&packet)) }
    }
}

#[async_trait::async_trait]
impl Transfer for DirectoryTransfer {
    async fn next_entry(&mut self) -> io::Result<Option<FileInfo>> {
        if self.is_listed {
            return Ok(None);
        }
        let entry = self.receive(PacketType::Stat).await?.stat;
        self.is_listed = entry.is_none();
        entry.map(stat::decode).transpose()
    }

    async fn read(mut self: Box<Self>, positions: Vec<usize>, chunks: mpsc::Sender<(usize, Bytes)>) -> io::Result<()> {
        while self.next_entry().await?.is_some() {}

        let mut positions = positions.into_iter();
        let mut in_flight = HashSet::new();
        loop {
            // Requests go out in batches, which share a frame.
            if in_flight.len() <= FILES_IN_FLIGHT_MAX / 2 {
                for position in positions.by_ref().take(FILES_IN_FLIGHT_MAX - in_flight.len()) {
                    let id = u32::try_from(position).map_err(io::Error::other)?;
                    in_flight.insert(id);
                    self.send(PacketType::Request, id).await;
                }
            }
            if in_flight.is_empty() {
                break;
            }

            let packet = self.receive(PacketType::Data).await?;
            let is_requested =
                if packet.data.is_empty() { in_flight.remove(&packet.id) } else { in_flight.contains(&packet.id) };
            if !is_requested {
                return Err(unexpected(&packet));
            }
            chunks.send((packet.id as usize, packet.data)).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }

        self.send(PacketType::Fin, 0).await;
        self.receive(PacketType::Fin).await?;
        self.incoming.message().await.map(drop).map_err(io_error)
    }
}

/// Returns the next packet of a transfer that has not ended, or the client's error.
pub(super) async fn next_packet(incoming: &mut Streaming<Packet>) -> io::Result<Packet> {
    match incoming.message().await.map_err(io_error)? {
        Some(packet) if packet.r#type() == PacketType::Error => {
            Err(io::Error::other(String::from_utf8_lossy(&packet.data)))
        }
        Some(packet) => Ok(packet),
        None => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the client has ended the file transfer early")),
    }
}

/// Returns the error for a packet that violates the protocol.
pub(super) fn unexpected(packet: &Packet) -> io::Error {
    let message = format!("unexpected {} packet for file {} from the client", packet.r#type().as_str_name(), packet.id);
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Adds a header for each value. If one of them cannot be sent as it is, all are percent-encoded.
fn append_values(headers: &mut HeaderMap, name: &'static str, values: &[String]) -> io::Result<()> {
    let is_plain = values.iter().all(|value| value.bytes().all(|byte| byte.is_ascii_graphic()));
    if !is_plain {
        let flag = HeaderName::try_from(format!("{name}-encoded")).map_err(io::Error::other)?;
        headers.insert(flag, HeaderValue::from_static("1"));
    }
    for value in values {
        let text = if is_plain { value.clone() } else { utf8_percent_encode(value, NON_ALPHANUMERIC).to_string() };
        headers.try_append(name, text.try_into().map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_encoded_only_if_necessary() {
        let mut headers = HeaderMap::new();
        append_values(&mut headers, "plain", &["*.rs".into(), "!a+b".into()]).unwrap();
        append_values(&mut headers, "other", &["a+b".into(), "é ".into()]).unwrap();

        assert_eq!(Vec::from_iter(headers.get_all("plain")), ["*.rs", "!a+b"]);
        assert_eq!(Vec::from_iter(headers.get_all("other")), ["a%2Bb", "%C3%A9%20"]);
        assert!(headers.contains_key("other-encoded") && !headers.contains_key("plain-encoded"));
    }
}
