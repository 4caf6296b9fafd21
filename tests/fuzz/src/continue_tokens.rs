//! Continue tokens of lists.

use api_wire::continue_token::ContinueToken;

/// A valid token survives a round trip.
pub(crate) fn token(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(token) = ContinueToken::decode(text) {
        assert_eq!(ContinueToken::decode(&token.encode()), Ok(token));
    }
    // The input may also be the decoded content of a token.
    let encoded = base64::Engine::encode(&base64::engine::general_purpose::URL_SAFE_NO_PAD, text);
    if let Ok(token) = ContinueToken::decode(&encoded) {
        assert_eq!(ContinueToken::decode(&token.encode()), Ok(token));
    }
}
