//! Annotations of Ingresses, and the request targets of their clients.

use api::ingress::annotations::Annotations;
use serde_json::json;

/// The first line is the name of an annotation of ingress-nginx, and the rest is its value.
pub(crate) fn annotations(data: &[u8]) {
    let Some((name, value)) = crate::split_first_line(data) else { return };
    let name = format!("nginx.ingress.kubernetes.io/{name}");
    let ingress = json!({"metadata": {"annotations": {name: value}}});

    let (annotations, unsupported) = Annotations::of(&ingress);
    assert!(!annotations.is_refused || !unsupported.is_empty(), "no event would explain the refusal");
}

/// The first byte is the size of a read, and the rest is a connection whose first request has a chunked body.
#[cfg(feature = "node")]
pub(crate) fn request_target(data: &[u8]) {
    let Some((size, input)) = data.split_first() else { return };
    let (mut encoder, mut unread, mut output) = (ingress::TargetEncoder::default(), input, Vec::new());
    let mut head_length = None;

    while !unread.is_empty() || !encoder.is_empty() {
        if encoder.is_at_head_end() {
            encoder.resume(None);
            head_length = Some(output.len());
        }
        let mut memory = vec![0; usize::from(*size) + 1];
        let mut buffer = tokio::io::ReadBuf::new(&mut memory);
        if encoder.is_empty() {
            buffer.put_slice(unread.split_off(..buffer.remaining().min(unread.len())).unwrap());
            encoder.receive(&mut buffer, 0);
        }
        encoder.fill(&mut buffer);
        assert!(!buffer.filled().is_empty(), "an empty read would end the connection");
        output.extend(buffer.filled());
    }

    let (mut head, body) = output.split_at(head_length.unwrap_or(output.len()));
    for byte in input.strip_suffix(body).expect("the body is unchanged") {
        let encoded = format!("%{byte:02X}");
        head = head.strip_prefix(&[*byte]).or_else(|| head.strip_prefix(encoded.as_bytes())).expect("a byte is lost");
    }
    assert!(head.is_empty(), "the head has additional bytes");
}
