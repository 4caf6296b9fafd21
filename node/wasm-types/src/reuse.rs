//! The lifetime of the instances of an HTTP component.

use std::num::NonZeroU32;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Number of requests that one instance handles, one after another. It handles none after a trap or timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reuse {
    /// One: no request sees another's memory.
    #[default]
    PerRequest,
    /// All of a connection.
    PerConnection,
    /// This many, of any connection.
    Requests(NonZeroU32),
}

/// Invalid value of `instances`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid instance lifetime: use `per-request`, `per-connection` or `reuse=N`, N at least 1")]
pub struct ReuseError(String);

impl FromStr for Reuse {
    type Err = ReuseError;

    fn from_str(text: &str) -> Result<Self, ReuseError> {
        match text {
            "per-request" => Ok(Self::PerRequest),
            "per-connection" => Ok(Self::PerConnection),
            other => {
                let count = other.strip_prefix("reuse=").and_then(|count| count.parse().ok());
                count.map(Self::Requests).ok_or_else(|| ReuseError(other.to_owned()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<Reuse>) {
        assert_eq!(text.parse::<Reuse>().ok(), expected, "{text}");
    }

    #[test]
    fn reuse_is_parsed_from_text() {
        check("per-request", Some(Reuse::PerRequest));
        check("per-connection", Some(Reuse::PerConnection));
        check("reuse=100", NonZeroU32::new(100).map(Reuse::Requests));
        for wrong in ["", "reuse", "reuse=", "reuse=0", "reuse=-1", "reuse=1.5", "Per-Request"] {
            check(wrong, None);
        }
        let error = "always".parse::<Reuse>().unwrap_err().to_string();
        assert!(error.contains("\"always\"") && error.contains("`per-connection`"), "{error}");
    }
}
