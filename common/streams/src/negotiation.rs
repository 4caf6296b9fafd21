//! Subprotocol negotiation between client and node, from the headers of an upgrade request.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use ring::digest;

use crate::channels::ChannelEncoding;
use crate::exit_status::StatusFormat;

/// Header in which clients offer protocol versions over SPDY, one header for each.
pub(crate) static PROTOCOL_VERSION_HEADER: HeaderName = HeaderName::from_static("x-stream-protocol-version");
/// GUID that is hashed with the client's key to accept a WebSocket (RFC 6455, section 1.3).
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
pub(crate) const SPDY: &str = "SPDY/3.1";
const WEBSOCKET: &str = "websocket";

/// Reason for refusing an upgrade; the response is 400.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NegotiationError {
    /// The request asks for no upgrade.
    #[error("unable to upgrade: missing upgrade headers in request")]
    NoUpgrade,
    /// A WebSocket header is missing or invalid.
    #[error("unable to upgrade: {0} is missing or wrong")]
    InvalidHeader(HeaderName),
    /// Client and server have no protocol in common.
    #[error("unable to upgrade: unable to negotiate protocol: client supports {client:?}, server accepts {server:?}")]
    NoCommonProtocol {
        /// Protocols that the client offers.
        client: Vec<String>,
        /// Protocols that the server accepts.
        server: Vec<&'static str>,
    },
}

/// Transport of the streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    /// SPDY on the connection itself.
    Spdy,
    /// SPDY in the messages of a WebSocket.
    Tunnel,
    /// Channels in the messages of a WebSocket.
    Channels(ChannelEncoding),
}

/// Result of the negotiation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Negotiated {
    /// Headers of the 101 response.
    pub headers: HeaderMap,
    pub(crate) transport: Transport,
    pub(crate) status_format: StatusFormat,
    /// Whether the terminal's size has a stream of its own. Channels always have one.
    pub(crate) has_resize_stream: bool,
}

/// Name of a subprotocol, its transport, the format of its final status, and whether SPDY has a resize stream.
type Subprotocol = (&'static str, Transport, StatusFormat, bool);

const BINARY_CHANNELS: Transport = Transport::Channels(ChannelEncoding { base64: false, can_close: false });
const BASE64_CHANNELS: Transport = Transport::Channels(ChannelEncoding { base64: true, can_close: false });
const V5_CHANNELS: Transport = Transport::Channels(ChannelEncoding { base64: false, can_close: true });

/// Protocols of `exec` and `attach` over SPDY. Clients that name none get the first.
const SPDY_SESSION_PROTOCOLS: [Subprotocol; 6] = [
    ("", Transport::Spdy, StatusFormat::PlainText, false),
    ("channel.k8s.io", Transport::Spdy, StatusFormat::PlainText, false),
    ("v2.channel.k8s.io", Transport::Spdy, StatusFormat::PlainText, false),
    ("v3.channel.k8s.io", Transport::Spdy, StatusFormat::PlainText, true),
    ("v4.channel.k8s.io", Transport::Spdy, StatusFormat::Json, true),
    ("v5.channel.k8s.io", Transport::Spdy, StatusFormat::Json, true),
];
const WEBSOCKET_SESSION_PROTOCOLS: [Subprotocol; 6] = [
    ("", BINARY_CHANNELS, StatusFormat::PlainText, true),
    ("channel.k8s.io", BINARY_CHANNELS, StatusFormat::PlainText, true),
    ("base64.channel.k8s.io", BASE64_CHANNELS, StatusFormat::PlainText, true),
    ("v4.channel.k8s.io", BINARY_CHANNELS, StatusFormat::Json, true),
    ("v4.base64.channel.k8s.io", BASE64_CHANNELS, StatusFormat::Json, true),
    ("v5.channel.k8s.io", V5_CHANNELS, StatusFormat::Json, true),
];
const SPDY_PORT_FORWARD_PROTOCOLS: [Subprotocol; 2] = [
    ("", Transport::Spdy, StatusFormat::PlainText, false),
    ("portforward.k8s.io", Transport::Spdy, StatusFormat::PlainText, false),
];
const WEBSOCKET_PORT_FORWARD_PROTOCOLS: [Subprotocol; 4] = [
    ("", BINARY_CHANNELS, StatusFormat::PlainText, false),
    ("v4.channel.k8s.io", BINARY_CHANNELS, StatusFormat::PlainText, false),
    ("v4.base64.channel.k8s.io", BASE64_CHANNELS, StatusFormat::PlainText, false),
    ("SPDY/3.1+portforward.k8s.io", Transport::Tunnel, StatusFormat::PlainText, false),
];

impl Negotiated {
    /// Negotiates a session with a process.
    ///
    /// # Errors
    /// See [`NegotiationError`].
    pub fn for_session(request: &HeaderMap) -> Result<Self, NegotiationError> {
        Self::negotiate(request, &SPDY_SESSION_PROTOCOLS, &WEBSOCKET_SESSION_PROTOCOLS)
    }

    /// Negotiates connections to ports.
    ///
    /// # Errors
    /// See [`NegotiationError`].
    pub fn for_port_forward(request: &HeaderMap) -> Result<Self, NegotiationError> {
        Self::negotiate(request, &SPDY_PORT_FORWARD_PROTOCOLS, &WEBSOCKET_PORT_FORWARD_PROTOCOLS)
    }

    /// Whether the request has to name the ports: channels cannot carry them.
    #[must_use]
    pub fn requires_ports_in_request(&self) -> bool {
        matches!(self.transport, Transport::Channels(_))
    }

    fn negotiate(
        request: &HeaderMap,
        spdy_protocols: &[Subprotocol],
        websocket_protocols: &[Subprotocol],
    ) -> Result<Self, NegotiationError> {
        let upgrade = request.get(UPGRADE).and_then(|upgrade| upgrade.to_str().ok()).unwrap_or_default();
        let mut headers = HeaderMap::new();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        let (protocol_header, protocols) = if upgrade.eq_ignore_ascii_case(WEBSOCKET) {
            headers.insert(UPGRADE, HeaderValue::from_static(WEBSOCKET));
            headers.insert(SEC_WEBSOCKET_ACCEPT, websocket_accept(request)?);
            (SEC_WEBSOCKET_PROTOCOL, websocket_protocols)
        } else if upgrade.eq_ignore_ascii_case(SPDY) {
            headers.insert(UPGRADE, HeaderValue::from_static(SPDY));
            (PROTOCOL_VERSION_HEADER.clone(), spdy_protocols)
        } else {
            return Err(NegotiationError::NoUpgrade);
        };
        let (name, transport, status_format, has_resize_stream) =
            choose_subprotocol(request, &protocol_header, protocols)?;
        if !name.is_empty() {
            headers.insert(protocol_header, HeaderValue::from_static(name));
        }
        Ok(Self { headers, transport, status_format, has_resize_stream })
    }
}

/// Returns the first of the client's protocols that is known; clients list them by preference.
fn choose_subprotocol(
    request: &HeaderMap,
    header: &HeaderName,
    protocols: &[Subprotocol],
) -> Result<Subprotocol, NegotiationError> {
    let values = request.get_all(header).iter().filter_map(|list| list.to_str().ok());
    let names = values.flat_map(|list| list.split(',')).map(|name| name.trim().to_owned());
    let mut offered: Vec<String> = names.filter(|name| !name.is_empty()).collect();
    if offered.is_empty() {
        offered.push(String::new());
    }
    let chosen = offered.iter().find_map(|name| protocols.iter().find(|(known, ..)| known == name));
    let accepted = || protocols.iter().map(|(name, ..)| *name).filter(|name| !name.is_empty()).collect();
    chosen.copied().ok_or_else(|| NegotiationError::NoCommonProtocol { server: accepted(), client: offered })
}

/// Returns the `Sec-WebSocket-Accept` value for the request's key.
fn websocket_accept(request: &HeaderMap) -> Result<HeaderValue, NegotiationError> {
    if request.get(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        return Err(NegotiationError::InvalidHeader(SEC_WEBSOCKET_VERSION));
    }
    let key = request.get(SEC_WEBSOCKET_KEY).ok_or(NegotiationError::InvalidHeader(SEC_WEBSOCKET_KEY))?;
    let key_with_guid = [key.as_bytes(), WEBSOCKET_GUID.as_bytes()].concat();
    let hash = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &key_with_guid);
    HeaderValue::from_str(&STANDARD.encode(hash)).map_err(|_| NegotiationError::InvalidHeader(SEC_WEBSOCKET_KEY))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_client::headers;

    #[test]
    fn a_websocket_is_accepted_with_the_key_of_the_rfc() {
        // The example of RFC 6455, section 1.3.
        let request = "connection: Upgrade\nupgrade: websocket\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\n\
            sec-websocket-version: 13\nsec-websocket-protocol: v9.channel.k8s.io, v5.channel.k8s.io";
        let negotiated = Negotiated::for_session(&headers(request)).unwrap();
        let response = "connection: Upgrade\nupgrade: websocket\nsec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\n\
            sec-websocket-protocol: v5.channel.k8s.io";
        assert_eq!(
            (negotiated.headers, negotiated.transport, negotiated.status_format),
            (headers(response), V5_CHANNELS, StatusFormat::Json)
        );
        let older = request.replace("version: 13", "version: 8");
        assert_eq!(
            Negotiated::for_session(&headers(&older)),
            Err(NegotiationError::InvalidHeader(SEC_WEBSOCKET_VERSION))
        );
    }

    #[test]
    fn the_first_common_version_is_chosen() {
        let spdy = |versions: &str| headers(&format!("upgrade: SPDY/3.1{versions}"));
        let check = |versions: &str, expected: &str, status_format, has_resize_stream| {
            let negotiated = Negotiated::for_session(&spdy(versions)).unwrap();
            let name = negotiated.headers.get(&PROTOCOL_VERSION_HEADER).map_or("", |name| name.to_str().unwrap());
            assert_eq!(
                (name, negotiated.status_format, negotiated.has_resize_stream),
                (expected, status_format, has_resize_stream),
                "{versions}"
            );
        };
        let version = "\nx-stream-protocol-version: ";
        check("", "", StatusFormat::PlainText, false);
        check(
            &format!("{version}v4.channel.k8s.io{version}v3.channel.k8s.io"),
            "v4.channel.k8s.io",
            StatusFormat::Json,
            true,
        );
        check(&format!("{version}v3.channel.k8s.io"), "v3.channel.k8s.io", StatusFormat::PlainText, true);
        let refused = Negotiated::for_port_forward(&spdy(&format!("{version}v4.channel.k8s.io"))).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "unable to upgrade: unable to negotiate protocol: client supports [\"v4.channel.k8s.io\"], \
             server accepts [\"portforward.k8s.io\"]"
        );
        assert_eq!(Negotiated::for_session(&headers("upgrade: h2c")), Err(NegotiationError::NoUpgrade));
    }
}
