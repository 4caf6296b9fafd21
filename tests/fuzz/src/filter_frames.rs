//! Frames between the Ingress proxy and the worker of an HTTP filter.

use bytes::Bytes;
use filter_protocol::Head;
use filter_protocol::frame::Frame;
use filter_protocol::message::{decode_trailers, encode_trailers};

/// Any bytes are read without a failure. Heads and trailers that are understood can be written and read again.
pub(crate) fn all(mut data: &[u8]) {
    while let Ok(Some(frame)) = Frame::parse(data) {
        data = &data[frame.size()..];
        let payload = Bytes::copy_from_slice(frame.payload);

        if let Ok((head, body)) = Head::decode(frame.kind, &payload) {
            let mut encoded = Vec::new();
            head.encode(body, &mut encoded).unwrap();
            let again = Head::decode(frame.kind, &encoded.into()).unwrap();
            assert_eq!(format!("{again:?}"), format!("{:?}", (head, body)));
        }
        if let Ok(trailers) = decode_trailers(&payload) {
            let mut encoded = Vec::new();
            encode_trailers(&trailers, &mut encoded).unwrap();
            assert_eq!(decode_trailers(&encoded.into()).unwrap(), trailers);
        }
    }
}
