//! Final status of a session, which clients receive on a stream of its own.

use serde_json::{Value, json};

/// Kind of session; determines the error message for the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionKind {
    /// Runs a command.
    Exec,
    /// Attaches to a container's streams.
    Attach,
}

impl SessionKind {
    const ALL: [Self; 2] = [Self::Exec, Self::Attach];

    /// First words of the error message.
    fn error_prefix(self) -> &'static str {
        match self {
            Self::Exec => "error executing command in container: ",
            Self::Attach => "error attaching to container: ",
        }
    }
}

/// Prefix that Kubernetes adds to internal errors.
const INTERNAL_ERROR_PREFIX: &str = "Internal error occurred: ";

/// Format of the final status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StatusFormat {
    /// Error message as text; empty on success.
    PlainText,
    /// `Status` object in every case, from `v4` on.
    Json,
}

impl StatusFormat {
    /// Encodes an exit code or an error message.
    pub(crate) fn encode(self, kind: SessionKind, result: &Result<i32, String>) -> String {
        let (message, status) = match result {
            Ok(0) => (String::new(), json!({"metadata": {}, "status": "Success"})),
            Ok(code) => {
                let message = format!("command terminated with non-zero exit code: exit code {code}");
                let causes = json!([{"reason": "ExitCode", "message": code.to_string()}]);
                let status = json!({"metadata": {}, "status": "Failure", "message": message,
                    "reason": "NonZeroExitCode", "details": {"causes": causes}});
                (message, status)
            }
            Err(error) => {
                let error = format!("{}{error}", kind.error_prefix());
                let message = format!("{INTERNAL_ERROR_PREFIX}{error}");
                let status = json!({"metadata": {}, "status": "Failure", "message": message,
                    "reason": "InternalError", "details": {"causes": [{"message": error}]}, "code": 500});
                (message, status)
            }
        };
        match self {
            Self::PlainText => message,
            Self::Json => status.to_string(),
        }
    }
}

/// Parses a `Status` object into the exit code or the error message.
pub(crate) fn parse_status(text: &str) -> Result<i32, String> {
    let status: Value =
        serde_json::from_str(text).map_err(|_| format!("the session ended with an invalid status: {text:?}"))?;
    if status["status"] == "Success" {
        return Ok(0);
    }
    let causes = status["details"]["causes"].as_array().map_or(&[][..], Vec::as_slice);
    let code = causes.iter().find(|cause| cause["reason"] == "ExitCode").and_then(|cause| cause["message"].as_str());
    if let Some(code) = code.and_then(|code| code.parse().ok()) {
        return Ok(code);
    }
    // Each server that passes the message on adds these words again.
    let message = status["message"].as_str().unwrap_or("the command could not be run");
    let error = message.strip_prefix(INTERNAL_ERROR_PREFIX).unwrap_or(message);
    Err(SessionKind::ALL.iter().find_map(|kind| error.strip_prefix(kind.error_prefix())).unwrap_or(error).to_owned())
}
