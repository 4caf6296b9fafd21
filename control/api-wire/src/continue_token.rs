//! Continue tokens: the position in a list at which the next page begins.

use api::meta::{Revision, Timestamp};
use api::status::Status;
use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use serde::Deserialize;
use serde_json::json;

use crate::go_syntax_errors;

/// Version of the token's format. It is that of Kubernetes, because some of its tools decode tokens.
const VERSION: &str = "meta.k8s.io/v1";
/// Stands for no revision: the rest of the list may come from any state.
const ANY_REVISION: i64 = -1;
/// Time for which a client can ask for the next page; the interval at which Kubernetes compacts its history.
const LIFETIME_SECONDS: i64 = 300;

/// Like Go's decoder, this ignores trailing bits that belong to no byte.
const BASE64: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// The position in a list at which the next page begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContinueToken {
    /// Revision of the first page; `None` if that state is no longer available.
    pub revision: Option<Revision>,
    /// Key of the next object, without the collection's prefix.
    pub start: String,
    /// Time of the previous page, in seconds since 1970.
    pub issued: i64,
}

/// The token's JSON text.
#[derive(Deserialize)]
struct TokenFields {
    #[serde(default)]
    v: String,
    #[serde(default)]
    rv: i64,
    #[serde(default)]
    start: String,
    #[serde(default)]
    issued: i64,
}

impl ContinueToken {
    /// Returns the text for `metadata.continue`.
    #[must_use]
    pub fn encode(&self) -> String {
        let revision = self.revision.map_or(ANY_REVISION, |revision| i64::try_from(revision.0).unwrap_or(i64::MAX));
        BASE64.encode(json!({"v": VERSION, "rv": revision, "start": self.start, "issued": self.issued}).to_string())
    }

    /// Whether the token has outlived its lifetime. One for the current revision never has: there is no newer state.
    #[must_use]
    pub fn is_expired(&self, current: Revision, now: Timestamp) -> bool {
        self.revision.is_some_and(|revision| revision < current)
            && now.as_second().saturating_sub(self.issued) > LIFETIME_SECONDS
    }

    /// Reads a token.
    ///
    /// # Errors
    /// 400 with the messages of kube-apiserver.
    pub fn decode(text: &str) -> Result<Self, Status> {
        let invalid =
            |why: &str| Status::bad_request(format!("invalid continue token: continue key is not valid: {why}"));
        let bytes = BASE64.decode(text).map_err(|error| invalid(&base64_error(&error)))?;
        let token: TokenFields =
            serde_json::from_slice(&bytes).map_err(|error| invalid(&go_syntax_errors::describe(&bytes, &error)))?;
        if token.v != VERSION {
            return Err(invalid("server does not recognize this encoded version"));
        }
        if token.rv == 0 {
            return Err(invalid(&format!("incorrect encoded start resourceVersion (version {VERSION})")));
        }
        if token.start.is_empty() {
            return Err(invalid(&format!("encoded start key empty (version {VERSION})")));
        }
        // A key that leaves the collection was not issued by us.
        if token.start.trim_start_matches('/').split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(invalid(&token.start));
        }
        Ok(Self { revision: u64::try_from(token.rv).ok().map(Revision), start: token.start, issued: token.issued })
    }

    /// Returns the error 410 with a token that continues at the same key in a newer state.
    #[must_use]
    pub fn expired(&self) -> Status {
        let message = "The provided continue parameter is too old to display a consistent list result. You can start a \
                       new list without the continue parameter, or use the continue token in this response to \
                       retrieve the remainder of the results. Continuing with the provided token results in an \
                       inconsistent list - objects that were created, modified, or deleted between the time the first \
                       chunk was returned and now may show up in the list.";
        let rest = Self { revision: None, start: self.start.clone(), issued: 0 };
        Status::new(410, "Expired", message).with_continue(rest.encode())
    }
}

/// Formats a base64 error as Go does.
fn base64_error(error: &base64::DecodeError) -> String {
    let position = match error {
        base64::DecodeError::InvalidByte(position, _) | base64::DecodeError::InvalidLength(position) => *position,
        _ => return "illegal base64 data".to_owned(),
    };
    format!("illegal base64 data at input byte {position}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_token_decodes_to_itself() {
        for revision in [Some(Revision(219)), None] {
            let token = ContinueToken { revision, start: "cm1\0".into(), issued: 7 };
            assert_eq!(ContinueToken::decode(&token.encode()), Ok(token));
        }
    }

    #[test]
    fn a_token_of_kubernetes_is_decoded() {
        let token = ContinueToken::decode("eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MjE5LCJzdGFydCI6ImNtMVx1MDAwMCJ9");
        assert_eq!(token, Ok(ContinueToken { revision: Some(Revision(219)), start: "cm1\0".into(), issued: 0 }));
    }

    #[test]
    fn a_malformed_token_gets_the_error_of_kubernetes() {
        let error_of = |text: &str| {
            let message = ContinueToken::decode(text).unwrap_err().message;
            message.strip_prefix("invalid continue token: continue key is not valid: ").unwrap().to_owned()
        };
        assert_eq!(error_of("abc"), "invalid character 'i' looking for beginning of value");
        assert_eq!(error_of("a*"), "illegal base64 data at input byte 1");
        let error_of_json = |text: &str| error_of(&BASE64.encode(text));
        assert_eq!(error_of_json("{\"v\""), "unexpected end of JSON input");
        assert_eq!(error_of_json("{\"v\":\"x\"}"), "server does not recognize this encoded version");
        let version = "\"v\":\"meta.k8s.io/v1\"";
        assert_eq!(
            error_of_json(&format!("{{{version}}}")),
            "incorrect encoded start resourceVersion (version meta.k8s.io/v1)"
        );
        assert_eq!(
            error_of_json(&format!("{{{version},\"rv\":1}}")),
            "encoded start key empty (version meta.k8s.io/v1)"
        );
        assert_eq!(error_of_json(&format!("{{{version},\"rv\":1,\"start\":\"../a\"}}")), "../a");
    }
}
