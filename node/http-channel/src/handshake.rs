//! The start of a connection.
//!
//! A server [offers](offer) a channel in HTTP responses. Its client then opens another connection, on which both send
//! [`PREFACE`]. Whoever can do that could also send the same requests with HTTP.
//!
//! A filter takes requests only from the proxy, which has to prove that it is the proxy:
//!
//! ```text
//! proxy ── an HTTP/1.1 request for an upgrade ─────> worker
//! proxy <─ status 101, and a nonce (32 bytes) ────── worker
//! proxy ── a signature (64 bytes), or zeros ───────> worker
//! proxy <─ the verdict (1 byte) ──────────────────── worker
//! ```
//!
//! The signature also covers the namespace of the route and the address that the proxy has dialled. A pod that the proxy
//! calls therefore cannot pass it on to another, and a route cannot use the filter of another namespace.

use std::io;
use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName};
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The first bytes of both ends of a channel to a server. They are not HTTP, so no proxy passes them on from its client.
pub const PREFACE: &[u8] = b"CHANNEL * BIREME/1\r\n\r\n";
/// The response header with which a server offers a channel.
const OFFER: HeaderName = HeaderName::from_static("bireme-channel");

/// The first bytes of the proxy for a filter. No request for a backend has its last header; see [`remove_marker`].
pub const REQUEST: &[u8] =
    b"OPTIONS / HTTP/1.1\r\nhost: filter\r\nconnection: upgrade\r\nupgrade: bireme-filter-v2\r\n\
    bireme-filter-v1: upgrade\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: bireme-filter-v2\r\n\r\n";
/// The header that sets [`REQUEST`] apart from the requests of clients.
const MARKER: HeaderName = HeaderName::from_static("bireme-filter-v1");

/// Keeps signatures from being valid for any other purpose.
const LABEL: &[u8] = b"bireme filter caller 2\0";
const NO_SIGNATURE: [u8; 64] = [0; 64];

const ACCEPTED: u8 = 0;
const UNSIGNED: u8 = 1;
const WRONG_SIGNATURE: u8 = 2;

/// The private key of the proxy.
#[derive(Debug)]
pub struct ProxyKey(Ed25519KeyPair);

/// A seed from which no key can be derived.
#[derive(Debug, thiserror::Error)]
#[error("the key for HTTP filters is invalid")]
pub struct InvalidKey;

impl ProxyKey {
    /// Derives the key from its Ed25519 seed.
    ///
    /// # Errors
    /// If the library refuses the seed.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, InvalidKey> {
        Ed25519KeyPair::from_seed_unchecked(seed).map(Self).map_err(|_| InvalidKey)
    }

    /// Returns the key with which workers verify the proxy.
    #[must_use]
    pub fn public_key(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }
}

/// The filter that a connection is for.
#[derive(Clone, Copy, Debug)]
pub struct Audience<'a> {
    /// The namespace of the route, and of the filter's pod.
    pub namespace: &'a str,
    /// The address of the worker.
    pub address: SocketAddr,
}

impl Audience<'_> {
    /// Returns the bytes that are signed. Only the last part has a variable length.
    fn statement(&self, nonce: &[u8; 32]) -> Vec<u8> {
        let address = match self.address.ip() {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        [LABEL, nonce, &address.octets(), &self.address.port().to_be_bytes(), self.namespace.as_bytes()].concat()
    }
}

/// A handshake that has failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The connection has failed.
    #[error("the connection was closed during the handshake")]
    Connection(#[from] io::Error),
    /// The peer is no worker of a filter.
    #[error("the peer does not speak the protocol of filters")]
    OtherProtocol,
    /// The worker demands a signature.
    #[error("the caller has no key for filters")]
    Unsigned,
    /// The worker does not accept the signature.
    #[error("the caller's signature is for another cluster, namespace or address")]
    WrongSignature,
}

/// Keeps a client's request from counting as a handshake.
pub fn remove_marker(headers: &mut HeaderMap) {
    headers.remove(MARKER);
}

/// Offers a channel to the client of an HTTP connection, whose port is given.
///
/// The port shows a client that the server is at the other end of its own connection, and not behind another proxy.
pub fn offer(response: &mut HeaderMap, client_port: u16) {
    response.insert(OFFER, client_port.into());
}

/// Removes the offer from a response, and returns whether it was for a connection with this local port.
pub fn take_offer(response: &mut HeaderMap, local_port: impl FnOnce() -> Option<u16>) -> bool {
    let port = response.remove(OFFER).and_then(|port| port.to_str().ok()?.parse::<u16>().ok());
    port.is_some() && port == local_port()
}

/// Runs the client's side with a server.
pub(crate) async fn connect_to_server(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    stream.write_all(PREFACE).await?;
    read_preface(stream).await
}

/// Runs a server's side.
///
/// # Errors
/// If the client speaks another protocol, or the connection fails.
pub async fn accept_client(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    read_preface(stream).await?;
    stream.write_all(PREFACE).await
}

async fn read_preface(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut first = [0; PREFACE.len()];
    stream.read_exact(&mut first).await?;
    if first == PREFACE { Ok(()) } else { Err(io::Error::other("the peer does not speak the channel protocol")) }
}

/// Runs the proxy's side with a filter.
///
/// # Errors
/// If the peer is no filter, or refuses the proxy.
pub async fn connect(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    key: Option<&ProxyKey>,
    audience: Audience<'_>,
) -> Result<(), HandshakeError> {
    stream.write_all(REQUEST).await?;
    let mut response = [0; RESPONSE.len()];
    // Another server's response can be shorter than ours.
    let (status, rest) = response.split_at_mut("HTTP/1.1 101".len());
    stream.read_exact(status).await?;
    if RESPONSE.starts_with(status) {
        stream.read_exact(rest).await?;
    }
    if response != RESPONSE {
        return Err(HandshakeError::OtherProtocol);
    }

    let mut nonce = [0; 32];
    stream.read_exact(&mut nonce).await?;
    let signature = key.map(|key| key.0.sign(&audience.statement(&nonce)));
    stream.write_all(signature.as_ref().map_or(&NO_SIGNATURE, AsRef::as_ref)).await?;

    match stream.read_u8().await? {
        ACCEPTED => Ok(()),
        UNSIGNED => Err(HandshakeError::Unsigned),
        WRONG_SIGNATURE => Err(HandshakeError::WrongSignature),
        _ => Err(HandshakeError::OtherProtocol),
    }
}

/// Runs a filter's side. `caller` has the proxy's public key; without it, every caller is accepted.
///
/// # Errors
/// If the caller is refused, or the connection fails.
pub async fn accept(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    caller: Option<(&[u8; 32], Audience<'_>)>,
) -> Result<(), HandshakeError> {
    let mut request = [0; REQUEST.len()];
    stream.read_exact(&mut request).await?;
    if request != REQUEST {
        return Err(HandshakeError::OtherProtocol);
    }

    let mut nonce = [0; 32];
    SystemRandom::new().fill(&mut nonce).map_err(|_| io::Error::other("the system has no random numbers"))?;
    stream.write_all(&[RESPONSE, &nonce].concat()).await?;
    let mut signature = NO_SIGNATURE;
    stream.read_exact(&mut signature).await?;

    let is_valid = |(key, audience): (&[u8; 32], Audience<'_>)| {
        UnparsedPublicKey::new(&ED25519, key).verify(&audience.statement(&nonce), &signature).is_ok()
    };
    let (verdict, outcome) = match caller {
        Some(_) if signature == NO_SIGNATURE => (UNSIGNED, Err(HandshakeError::Unsigned)),
        Some(caller) if !is_valid(caller) => (WRONG_SIGNATURE, Err(HandshakeError::WrongSignature)),
        Some(_) | None => (ACCEPTED, Ok(())),
    };
    let sent = stream.write_u8(verdict).await;
    outcome.and(sent.map_err(HandshakeError::from))
}
