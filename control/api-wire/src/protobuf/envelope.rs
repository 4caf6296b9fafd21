//! `runtime.Unknown` after a magic number: the kind of an object, and its bytes.

use super::wire::{DecodeError, DecodeProblem, Reader};

/// First bytes of every body.
pub(super) const MAGIC: &[u8] = b"k8s\0";

/// Content type of the object inside; most clients leave it out.
const CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// The kind of an object and its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// Group and version; empty if the client leaves them to the endpoint.
    pub api_version: &'a str,
    /// Kind; empty if the client leaves it to the endpoint.
    pub kind: &'a str,
    /// The kind's message.
    pub raw: &'a [u8],
    /// Offset of the message in the body, for errors.
    pub offset: usize,
}

impl<'a> Envelope<'a> {
    /// Decodes the envelope of a body.
    ///
    /// # Errors
    /// If there is no envelope, or its content is not plain protobuf.
    pub fn decode(body: &'a [u8]) -> Result<Self, DecodeError> {
        let rest = body.strip_prefix(MAGIC).ok_or(DecodeProblem::NoEnvelope.at(0))?;
        let mut envelope = Self { api_version: "", kind: "", raw: &[], offset: body.len() };
        let mut encoding = "";
        let mut content_type = "";
        let mut reader = Reader::new(rest, MAGIC.len());
        while let Some(wire_field) = reader.next()? {
            match wire_field.number {
                1 => envelope.decode_type_meta(wire_field.bytes()?)?,
                2 => {
                    let raw = wire_field.bytes()?;
                    (envelope.raw, envelope.offset) = (raw.rest(), raw.offset);
                }
                3 => encoding = wire_field.text()?,
                4 => content_type = wire_field.text()?,
                // Newer envelopes may have more fields.
                _ => {}
            }
        }
        if encoding.is_empty() && ["", CONTENT_TYPE].contains(&content_type) {
            return Ok(envelope);
        }
        let problem = DecodeProblem::Encoded { content_type: content_type.to_owned(), encoding: encoding.to_owned() };
        Err(problem.at(MAGIC.len()))
    }

    /// Decodes `runtime.TypeMeta`.
    fn decode_type_meta(&mut self, mut reader: Reader<'a>) -> Result<(), DecodeError> {
        while let Some(wire_field) = reader.next()? {
            match wire_field.number {
                1 => self.api_version = wire_field.text()?,
                2 => self.kind = wire_field.text()?,
                _ => {}
            }
        }
        Ok(())
    }
}
