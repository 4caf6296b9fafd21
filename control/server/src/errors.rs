//! Errors that several handlers return, as `Status`.

use api::record::{Body, EncodeError};
use api::status::Status;

/// 401.
pub(crate) fn unauthorized() -> Status {
    Status::new(401, "Unauthorized", "Unauthorized")
}

/// 404 for a resource that is not served, with the empty details that clients expect.
pub(crate) fn no_resource() -> Status {
    empty_details(Status::new(404, "NotFound", "the server could not find the requested resource"))
}

/// 405.
pub(crate) fn method_not_allowed() -> Status {
    let message = "the server does not allow this method on the requested resource";
    empty_details(Status::new(405, "MethodNotAllowed", message))
}

/// 415 for a patch type that the resource does not support.
pub(crate) fn unsupported_patch() -> Status {
    empty_details(Status::new(415, "UnsupportedMediaType", "415: Unsupported Media Type"))
}

/// 415 for a strategic merge patch of a custom resource.
pub(crate) fn no_strategic_patch() -> Status {
    let accepted = "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";
    let message =
        format!("the body of the request was in an unknown format - accepted media types include: {accepted}");
    Status::new(415, "UnsupportedMediaType", message)
}

/// 406, with the media types that the client can ask for.
pub(crate) fn not_acceptable(available: &str) -> Status {
    let message = format!("406: Not Acceptable\n\nAvailable representations: {available}");
    empty_details(Status::new(406, "NotAcceptable", message))
}

/// 406 for a response that is only available as JSON.
pub(crate) fn too_long_to_convert(encoding: &str, limit: usize) -> Status {
    let remedy = "ask for fewer objects with `limit`, or for application/json";
    let message =
        format!("the response is too long for {encoding}, which is limited to {limit} bytes of JSON: {remedy}");
    empty_details(Status::new(406, "NotAcceptable", message))
}

/// 413.
pub(crate) fn too_large(limit: usize) -> Status {
    Status::new(413, "RequestEntityTooLarge", format!("Request entity too large: limit is {limit}"))
}

/// 413 or 400 for an object that cannot be stored.
pub(crate) fn unstorable(error: EncodeError) -> Status {
    match error {
        EncodeError::TooLong(_) => too_large(Body::LENGTH_MAX),
        EncodeError::NoMetadata => Status::bad_request(error.to_string()),
    }
}

/// 503 without `Retry-After`: there is no endpoint to connect to.
pub(crate) fn service_unavailable(message: String) -> Status {
    Status::new(503, "ServiceUnavailable", message)
}

/// 503 for a proxied connection that fails.
pub(crate) fn unreachable_service(cause: &dyn std::fmt::Display) -> Status {
    service_unavailable(format!("error trying to reach service: {cause}"))
}

/// 504.
pub(crate) fn timeout() -> Status {
    empty_details(Status::new(504, "Timeout", "Timeout: request did not complete within the allotted timeout"))
}

fn empty_details(mut status: Status) -> Status {
    status.details = Some(Box::default());
    status
}
