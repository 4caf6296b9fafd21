//! The payloads of messages and trailers.
//!
//! A message has one byte for its [`Location`], a start line, and header fields. The start line is a status (2 bytes), or
//! a method, a scheme, an authority and a path. Fields are their number (2 bytes), and a name and a value for each. Every
//! string follows its length (4 bytes).
//!
//! Extensions can follow the fields, each a tag (1 byte) and a string. Tag 1 has the beginning of the body, and tag 128
//! marks a final call. An unknown extension is skipped if its tag is below 128, and otherwise makes its message invalid.
//! Filters and proxies of release 0.3 know none.

use bytes::Bytes;
use http::header::HOST;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, request, response};

use crate::FinalCall;
use crate::frame::{Kind, PAYLOAD_MAX, ProtocolError};

/// Maximum number of fields of a head or of trailers. Each takes about 100 bytes of memory, however short it is.
const FIELDS_MAX: usize = 2048;

/// The tag of the extension with the beginning of a body.
const PREFIX_TAG: u8 = 1;
/// The tag of the empty extension that stands for [`FinalCall`].
const FINAL_CALL_TAG: u8 = 128;
/// The first tag of those extensions that a receiver must understand.
const FIRST_REQUIRED_TAG: u8 = 128;
/// Size of an extension without its content.
pub(crate) const EXTENSION_HEADER_SIZE: usize = 5;

/// Names that the proxy adds to every request, which would each need an allocation.
static PROXY_NAMES: [HeaderName; 6] = [
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-port"),
    HeaderName::from_static("x-forwarded-proto"),
    HeaderName::from_static("x-forwarded-scheme"),
];

/// The head of a message.
#[derive(Clone, Debug)]
pub enum Head {
    /// The head of a request. Its URI is absolute once it has been received.
    Request(request::Parts),
    /// The head of a response.
    Response(response::Parts),
}

/// The place of a message's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// It is empty, or the message has all of it.
    Nowhere,
    /// The sender has it, and waits for credit.
    Sender,
    /// It is the unread body of the receiver's message with this number.
    Receiver(u8),
}

impl Location {
    pub(crate) fn decode(byte: u8) -> Self {
        match byte {
            0 => Self::Nowhere,
            1 => Self::Sender,
            _ => Self::Receiver(byte - 2),
        }
    }

    fn encode(self) -> u8 {
        match self {
            Self::Nowhere => 0,
            Self::Sender => 1,
            Self::Receiver(number) => number.saturating_add(2),
        }
    }
}

/// A message that has been read.
#[derive(Debug)]
pub struct Message {
    /// Its head.
    pub head: Head,
    /// The beginning of its body.
    pub prefix: Bytes,
    /// The place of the rest.
    pub rest: Location,
}

impl Head {
    pub(crate) fn headers(&self) -> &HeaderMap {
        match self {
            Self::Request(head) => &head.headers,
            Self::Response(head) => &head.headers,
        }
    }

    /// Whether a worker sends no further message after it.
    #[must_use]
    pub fn is_final(&self) -> bool {
        match self {
            Self::Request(head) => head.extensions.get::<FinalCall>().is_some(),
            Self::Response(_) => true,
        }
    }

    /// Returns the kind of frame that carries it.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Request(_) => Kind::Request,
            Self::Response(_) => Kind::Response,
        }
    }

    /// Appends the payload of a message. The header `Host` becomes the authority, unless the URI has one.
    ///
    /// # Errors
    /// If the head is too large, or names no host.
    pub fn encode(&self, body: Location, output: &mut Vec<u8>) -> Result<(), ProtocolError> {
        output.push(body.encode());
        match self {
            Self::Request(head) => {
                let authority = head.uri.authority().map(|authority| authority.as_str().as_bytes());
                let authority = authority.or_else(|| head.headers.get(HOST).map(HeaderValue::as_bytes));
                let scheme = head.uri.scheme_str().unwrap_or("http");
                for text in
                    [head.method.as_str().as_bytes(), scheme.as_bytes(), authority.ok_or(ProtocolError::Malformed)?]
                {
                    put(output, &[text])?;
                }
                let (mark, query) = head.uri.query().map_or(("", ""), |query| ("?", query));
                put(output, &[head.uri.path(), mark, query].map(str::as_bytes))?;
                put_fields(output, head.headers.iter().filter(|(name, _)| **name != HOST))?;
                if self.is_final() {
                    output.push(FINAL_CALL_TAG);
                    put(output, &[])?;
                }
                Ok(())
            }
            Self::Response(head) => {
                output.extend_from_slice(&head.status.as_u16().to_be_bytes());
                put_fields(output, head.headers.iter())
            }
        }
    }
}

impl Message {
    /// Reads the payload of a message.
    ///
    /// # Errors
    /// If it is malformed, or frames of this kind carry no message.
    pub fn decode(kind: Kind, payload: &Bytes) -> Result<Self, ProtocolError> {
        let mut reader = Reader { payload, rest: payload };
        let mut read = || {
            let [location] = reader.array()?;
            let mut head = match kind {
                Kind::Request => Head::Request(reader.request()?),
                Kind::Response => Head::Response(reader.response()?),
                _ => return None,
            };
            let (prefix, is_final_call) = reader.extensions()?;
            if let (Head::Request(head), true) = (&mut head, is_final_call) {
                head.extensions.insert(FinalCall);
            }
            Some(Self { head, prefix, rest: Location::decode(location) })
        };
        read().ok_or(ProtocolError::Malformed)
    }
}

/// Appends the extension with the beginning of a body to a message.
///
/// # Errors
/// If it is too large.
pub fn encode_prefix(prefix: &[u8], output: &mut Vec<u8>) -> Result<(), ProtocolError> {
    if prefix.is_empty() {
        return Ok(());
    }
    output.push(PREFIX_TAG);
    put(output, &[prefix])
}

/// Appends the payload with the trailers of a body.
///
/// # Errors
/// If they are too large.
pub fn encode_trailers(trailers: &HeaderMap, output: &mut Vec<u8>) -> Result<(), ProtocolError> {
    put_fields(output, trailers.iter())
}

/// Reads the trailers of a body.
///
/// # Errors
/// If they are malformed.
pub fn decode_trailers(payload: &Bytes) -> Result<HeaderMap, ProtocolError> {
    let mut reader = Reader { payload, rest: payload };
    reader.fields().filter(|_| reader.extensions().is_some()).ok_or(ProtocolError::Malformed)
}

/// Appends one string that consists of these parts.
fn put(output: &mut Vec<u8>, parts: &[&[u8]]) -> Result<(), ProtocolError> {
    let length = parts.iter().map(|part| part.len()).sum::<usize>();
    let length = u32::try_from(length).ok().filter(|_| length <= PAYLOAD_MAX).ok_or(ProtocolError::TooLarge)?;
    output.extend_from_slice(&length.to_be_bytes());
    parts.iter().for_each(|part| output.extend_from_slice(part));
    Ok(())
}

fn put_fields<'a>(
    output: &mut Vec<u8>,
    fields: impl Iterator<Item = (&'a HeaderName, &'a HeaderValue)>,
) -> Result<(), ProtocolError> {
    let start = output.len();
    output.extend_from_slice(&[0, 0]);

    let mut count = 0_u16;
    for (name, value) in fields {
        count += 1;
        if usize::from(count) > FIELDS_MAX || output.len() - start > PAYLOAD_MAX {
            return Err(ProtocolError::TooLarge);
        }
        put(output, &[name.as_str().as_bytes()])?;
        put(output, &[value.as_bytes()])?;
    }
    output[start..start + 2].copy_from_slice(&count.to_be_bytes());
    Ok(())
}

/// Reads a payload, whose memory the results share.
struct Reader<'a> {
    payload: &'a Bytes,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*array)
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        let length = u32::from_be_bytes(self.array()?) as usize;
        self.rest.split_off(..length)
    }

    fn shared_string(&mut self) -> Option<Bytes> {
        let string = self.string()?;
        Some(self.payload.slice_ref(string))
    }

    fn request(&mut self) -> Option<request::Parts> {
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = Method::from_bytes(self.string()?).ok()?;

        let mut uri = http::uri::Parts::default();
        uri.scheme = Some(Scheme::try_from(self.string()?).ok()?);
        uri.authority = Some(Authority::from_maybe_shared(self.shared_string()?).ok()?);
        // A backend would read any other target as the URI of another host.
        let path = self.shared_string().filter(|path| path.starts_with(b"/") || *path == "*")?;
        uri.path_and_query = Some(PathAndQuery::from_maybe_shared(path).ok()?);
        head.uri = Uri::from_parts(uri).ok()?;

        head.headers = self.fields()?;
        head.headers.remove(HOST);
        Some(head)
    }

    fn response(&mut self) -> Option<response::Parts> {
        let (mut head, ()) = Response::new(()).into_parts();
        head.status = StatusCode::from_u16(u16::from_be_bytes(self.array()?)).ok()?;
        head.headers = self.fields()?;
        Some(head)
    }

    /// Reads the extensions with which a payload ends, and returns the beginning of the body and whether it is a final call.
    fn extensions(&mut self) -> Option<(Bytes, bool)> {
        let (mut prefix, mut is_final_call) = (Bytes::new(), false);
        while let Some([tag]) = self.array() {
            match (tag, self.shared_string()?) {
                (PREFIX_TAG, content) => prefix = content,
                (FINAL_CALL_TAG, _) => is_final_call = true,
                (FIRST_REQUIRED_TAG.., _) => return None,
                _ => {}
            }
        }
        Some((prefix, is_final_call))
    }

    fn fields(&mut self) -> Option<HeaderMap> {
        let count = Some(usize::from(u16::from_be_bytes(self.array()?))).filter(|count| *count <= FIELDS_MAX)?;
        // The receiver usually adds a field, such as `Host`.
        let mut fields = HeaderMap::try_with_capacity(count + 2).ok()?;
        for _ in 0..count {
            let name = self.string()?;
            let known = PROXY_NAMES.iter().find(|known| known.as_str().as_bytes() == name).cloned();
            let name = known.or_else(|| HeaderName::from_bytes(name).ok())?;
            fields.try_append(name, HeaderValue::from_maybe_shared(self.shared_string()?).ok()?).ok()?;
        }
        Some(fields)
    }
}
