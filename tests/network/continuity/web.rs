//! Clients of the site's Ingress. None of them repeats a request.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::site::{PAGE, PLAIN_HOST, SECURE_HOST};
use super::traffic::{Traffic, connect};

/// Types and flags of HTTP/2 frames (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// A node that serves the site at the ports 80 and 443.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) address: IpAddr,
    /// The certificates that clients accept.
    pub(crate) trusted: Vec<CertificateDer<'static>>,
}

impl Endpoint {
    /// Starts clients of all kinds.
    pub(crate) fn send(&self, traffic: &mut Traffic) {
        let (address, endpoint) = (self.address, self.clone());
        traffic.add("HTTP/1.1 with new connections", move || get(&mut connect(address, 80)?, PLAIN_HOST).map(drop));
        traffic.add("HTTPS with new connections", move || endpoint.get_secure().map(drop));

        let mut open = None;
        traffic.add("HTTP/1.1 with keep-alive", move || {
            let mut stream = open.take().map_or_else(|| connect(address, 80), Ok)?;
            open = get(&mut stream, PLAIN_HOST)?.then_some(stream);
            Ok(())
        });
        let (endpoint, mut open) = (self.clone(), None);
        traffic.add("HTTP/2", move || {
            let mut connection = open.take().map_or_else(|| Http2Connection::open(&endpoint), Ok)?;
            open = connection.get()?.then_some(connection);
            Ok(())
        });

        let mut open = None;
        traffic.add("WebSocket", move || {
            let socket = open.take().map_or_else(|| WebSocket::open(address), Ok)?;
            open.insert(socket).echo()
        });
        let mut open = None;
        traffic.add("download", move || {
            let download = open.take().map_or_else(|| Download::open(address), Ok)?;
            open.insert(download).read_line()
        });
    }

    /// Requests the page over a new TLS connection, and returns the server's certificate.
    pub(crate) fn get_secure(&self) -> anyhow::Result<CertificateDer<'static>> {
        let mut stream = self.connect_tls("http/1.1")?;
        get(&mut stream, SECURE_HOST)?;
        Ok(stream.conn.peer_certificates().context("no certificate")?[0].clone())
    }

    fn connect_tls(&self, protocol: &str) -> anyhow::Result<TlsStream> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.trusted.iter().cloned());
        let builder = ClientConfig::builder_with_provider(crypto::provider().into());
        let mut config =
            builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        config.resumption = Resumption::disabled();
        let connection = ClientConnection::new(Arc::new(config), SECURE_HOST.try_into()?)?;
        Ok(StreamOwned::new(connection, connect(self.address, 443)?))
    }
}

/// Requests the page with HTTP/1.1, and returns whether the connection stays open.
pub(crate) fn get(stream: &mut (impl Read + Write), host: &str) -> anyhow::Result<bool> {
    stream.write_all(format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes())?;
    let mut reader = BufReader::new(stream);
    let head = read_head(&mut reader, 200)?;
    expect(&mut reader, PAGE.as_bytes())?;
    Ok(!head.contains("connection: close\r\n"))
}

fn read_head(reader: &mut impl BufRead, status: u16) -> anyhow::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(reader.read_line(&mut head)? > 0, "the connection was closed after {head:?}");
    }
    ensure!(head.starts_with(&format!("HTTP/1.1 {status} ")), "the response is {head:?}");
    Ok(head)
}

fn expect(reader: &mut impl Read, expected: &[u8]) -> anyhow::Result<()> {
    let mut bytes = vec![0; expected.len()];
    reader.read_exact(&mut bytes)?;
    ensure!(bytes == expected, "got {} instead of {}", bytes.escape_ascii(), expected.escape_ascii());
    Ok(())
}

/// An upgraded connection whose frames come back unchanged.
#[derive(Debug)]
pub(crate) struct WebSocket {
    stream: BufReader<TcpStream>,
    number: u64,
}

impl WebSocket {
    pub(crate) fn open(address: IpAddr) -> anyhow::Result<Self> {
        let mut stream = BufReader::new(connect(address, 80)?);
        let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
        stream
            .get_mut()
            .write_all(format!("GET /stream/echo HTTP/1.1\r\nhost: {PLAIN_HOST}\r\n{upgrade}\r\n").as_bytes())?;
        read_head(&mut stream, 101)?;
        Ok(Self { stream, number: 0 })
    }

    /// Sends the next number in a binary frame, and waits for it.
    pub(crate) fn echo(&mut self) -> anyhow::Result<()> {
        self.number += 1;
        let frame = [&[0x82, 0x88, 0, 0, 0, 0][..], &self.number.to_be_bytes()].concat();
        self.stream.get_mut().write_all(&frame)?;
        expect(&mut self.stream, &frame)
    }
}

/// A slow response of numbered lines.
struct Download {
    stream: BufReader<TcpStream>,
    number: u64,
}

impl Download {
    fn open(address: IpAddr) -> anyhow::Result<Self> {
        let mut stream = BufReader::new(connect(address, 80)?);
        // With HTTP/1.0 the body comes without chunks.
        stream.get_mut().write_all(format!("GET /stream/lines HTTP/1.0\r\nhost: {PLAIN_HOST}\r\n\r\n").as_bytes())?;
        expect(&mut stream, b"HTTP/1.0 200 ")?;
        stream.read_line(&mut String::new())?;
        while stream.read_line(&mut String::new())? > "\r\n".len() {}
        Ok(Self { stream, number: 0 })
    }

    fn read_line(&mut self) -> anyhow::Result<()> {
        expect(&mut self.stream, format!("{:0999}\n", self.number).as_bytes())?;
        self.number += 1;
        Ok(())
    }
}

/// An HTTP/2 connection with one request at a time. Libraries repeat requests that a GOAWAY frame excludes, or report
/// their own races with it, and either would hide what the server did.
struct Http2Connection {
    stream: TlsStream,
    next_id: u32,
}

impl Http2Connection {
    fn open(endpoint: &Endpoint) -> anyhow::Result<Self> {
        let mut connection = Self { stream: endpoint.connect_tls("h2")?, next_id: 1 };
        connection.stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
        connection.send(SETTINGS, 0, 0, &[])?;
        connection.send(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes())?;
        Ok(connection)
    }

    fn send(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) -> anyhow::Result<()> {
        let head = [0, 0, payload.len().try_into()?, kind, flags];
        Ok(self.stream.write_all(&[&head[..], &id.to_be_bytes(), payload].concat())?)
    }

    /// Requests the page, and returns whether the connection may have further requests.
    fn get(&mut self) -> anyhow::Result<bool> {
        let id = self.next_id;
        self.next_id += 2;
        // The method GET, the scheme https, the path / and the authority, in HPACK (RFC 7541, appendix A).
        let fields = [&[0x82, 0x87, 0x84, 0x01, SECURE_HOST.len().try_into()?][..], SECURE_HOST.as_bytes()].concat();
        self.send(HEADERS, END_STREAM | END_HEADERS, id, &fields)?;

        let (mut body, mut stays_open) = (Vec::new(), true);
        loop {
            let mut head = [0; 9];
            self.stream.read_exact(&mut head)?;
            let [_, high, low, kind, flags, ..] = head;
            let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
            self.stream.read_exact(&mut payload)?;
            match kind {
                SETTINGS if flags & ACK == 0 => self.send(SETTINGS, ACK, 0, &[])?,
                PING if flags & ACK == 0 => self.send(PING, ACK, 0, &payload)?,
                GOAWAY => {
                    ensure!(
                        u32::from_be_bytes(payload[..4].try_into()?) >= id,
                        "GOAWAY excludes the request: {payload:?}"
                    );
                    stays_open = false;
                }
                RST_STREAM => bail!("the stream was reset: {payload:?}"),
                DATA => body.extend(payload),
                _ => {}
            }
            if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
                ensure!(body == PAGE.as_bytes(), "the body is {}", body.escape_ascii());
                return Ok(stays_open);
            }
        }
    }
}
