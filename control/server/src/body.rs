//! Request bodies: reading with a limit, and decoding.

use api::status::Status;
use api_wire::decode::{self, FieldValidation, MediaType, Target};
use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde_json::Value;

use crate::request_body::RequestBody;
use crate::{audit, errors};

/// Longest request body, in bytes; as kube-apiserver.
pub(crate) const LENGTH_MAX: usize = api_wire::limits::LENGTH_MAX;

/// Reads the whole body.
pub(crate) async fn read(body: RequestBody) -> Result<Bytes, Status> {
    match Limited::new(body, LENGTH_MAX).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(errors::too_large(LENGTH_MAX)),
        Err(error) => Err(Status::bad_request(format!("cannot read the body of the request: {error}"))),
    }
}

/// Content type of a request, if it has one.
pub(crate) fn content_type(headers: &HeaderMap) -> Option<&str> {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok())
}

/// Decodes an object. Also returns warnings.
pub(crate) fn decode_object<'a>(
    target: impl Into<Target<'a>>,
    headers: &HeaderMap,
    body: &[u8],
    validation: FieldValidation,
) -> Result<(Value, Vec<String>), Status> {
    let media_type =
        MediaType::parse(content_type(headers)).ok_or_else(|| Status::unsupported_media_type(MediaType::ALL))?;
    let target = target.into();
    let decoded = decode::decode(body, media_type, target)?.enforce(validation, target)?;
    audit::request_object(&decoded.0);
    Ok(decoded)
}
