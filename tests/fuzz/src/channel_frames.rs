//! Frames between a Wasm worker and the Ingress proxy or another worker.

use bytes::Bytes;
use http_channel::frame::Frame;
use http_channel::message::{Message, decode_trailers, encode_prefix, encode_trailers};

/// Any bytes are read without a failure. Heads and trailers that are understood can be written and read again.
pub(crate) fn all(mut data: &[u8]) {
    while let Ok(Some(frame)) = Frame::parse(data) {
        data = &data[frame.size()..];
        let payload = Bytes::copy_from_slice(frame.payload);

        if let Ok(message) = Message::decode(frame.kind, &payload) {
            let mut encoded = Vec::new();
            message.head.encode(message.rest, &mut encoded).unwrap();
            encode_prefix(&message.prefix, &mut encoded).unwrap();
            let again = Message::decode(frame.kind, &encoded.into()).unwrap();
            assert_eq!(format!("{again:?}"), format!("{message:?}"));
        }
        if let Ok(trailers) = decode_trailers(&payload) {
            let mut encoded = Vec::new();
            encode_trailers(&trailers, &mut encoded).unwrap();
            assert_eq!(decode_trailers(&encoded.into()).unwrap(), trailers);
        }
    }
}
