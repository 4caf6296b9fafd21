//! Conversion of runtime errors to gRPC.

use runtime_contract::{IMAGE_IN_USE, RuntimeError};
use tonic::Status;

/// Returns the code that CRI-O and containerd use, and our message.
pub(super) fn to_status(error: RuntimeError) -> Status {
    match error {
        RuntimeError::Invalid(message) | RuntimeError::Image { reason: "InvalidImageName", message } => {
            Status::invalid_argument(message)
        }
        RuntimeError::Image { reason: IMAGE_IN_USE, message } => Status::failed_precondition(message),
        RuntimeError::Image { message, .. } | RuntimeError::Start { message, .. } => Status::unknown(message),
        RuntimeError::NotFound(_) => Status::not_found(error.to_string()),
        RuntimeError::Unsupported(_) => Status::unimplemented(error.to_string()),
        RuntimeError::System { .. } => Status::internal(error.to_string()),
    }
}

/// Converts `NOT_FOUND` to `None`: stopping and removing a missing pod or container succeeds.
pub(super) fn none_if_not_found<T>(result: Result<T, Status>) -> Result<Option<T>, Status> {
    match result {
        Err(error) if error.code() == tonic::Code::NotFound => Ok(None),
        result => result.map(Some),
    }
}
