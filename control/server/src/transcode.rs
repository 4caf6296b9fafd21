//! Converts JSON responses for clients that want YAML or protobuf.

use api::status::Status;
use api_wire::protobuf;
use axum::body::Body;
use futures::StreamExt;
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};

use crate::errors;
use crate::negotiate::{Encoding, PROTOBUF};
use crate::response::{self, Reply};

/// Longest JSON text that is converted to YAML, in bytes: it is held in memory meanwhile.
const YAML_FROM_MAX: usize = 32 << 20;
/// The same for protobuf, which parses only one item of a list at a time.
const PROTOBUF_FROM_MAX: usize = 128 << 20;

/// Extension of a response whose chunks are whole watch events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchStream;

/// Converts a JSON response, and compresses it if the client accepts that. Other responses are unchanged.
pub(crate) async fn from_json(reply: Reply, encoding: Encoding, accepts_compression: Option<&HeaderValue>) -> Reply {
    if reply.headers().get(CONTENT_TYPE).is_none_or(|content_type| content_type != "application/json") {
        return reply;
    }
    let (name, media_type, limit) = match encoding {
        Encoding::Json => return reply,
        Encoding::Protobuf if reply.extensions().get::<WatchStream>().is_some() => return to_protobuf_frames(reply),
        Encoding::Protobuf => ("protobuf", PROTOBUF, PROTOBUF_FROM_MAX),
        Encoding::Yaml => ("YAML", "application/yaml", YAML_FROM_MAX),
    };

    let (mut parts, body) = reply.into_parts();
    let text = match Limited::new(body, limit).collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(failure) if failure.is::<LengthLimitError>() => {
            return response::error(&errors::too_long_to_convert(name, limit));
        }
        Err(failure) => return response::error(&Status::internal(failure)),
    };
    let converted = if encoding == Encoding::Yaml {
        api_wire::yaml::write_json(&text).map(String::into_bytes).map_err(Status::internal)
    } else {
        protobuf::encode_response(&text).map_err(Status::internal)
    };
    let converted = match converted {
        Ok(converted) => converted,
        Err(status) => return response::error(&status),
    };

    let headers = accepts_compression.map(|value| (ACCEPT_ENCODING, value.clone())).into_iter().collect();
    let (compressed, body) = response::json(converted, &headers).into_parts();
    parts.headers.remove(CONTENT_LENGTH);
    parts.headers.extend(compressed.headers);
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    Response::from_parts(parts, body)
}

/// Converts the events of a watch as they are sent.
fn to_protobuf_frames(reply: Reply) -> Reply {
    let (mut parts, body) = reply.into_parts();
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/vnd.kubernetes.protobuf;stream=watch"));
    let frames = body.into_data_stream().map(|chunk| protobuf::encode_watch_events(&chunk?).map_err(axum::Error::new));
    Response::from_parts(parts, Body::from_stream(frames))
}
