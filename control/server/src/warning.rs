//! `Warning` headers (RFC 7234, section 5.5), which clients print next to a successful response.

use std::collections::HashSet;

use http::header::WARNING;
use http::{HeaderMap, HeaderValue};

/// Characters of all warnings in a response. If there are more, each warning is cut to [`ONE_MAX`], and those that
/// still do not fit are omitted. As kube-apiserver, because clients and proxies limit the length of headers.
const ALL_MAX: usize = 4 * 1024;
/// Characters of one warning if they are cut.
const ONE_MAX: usize = 256;

/// Adds a header for each distinct text.
pub(crate) fn add(headers: &mut HeaderMap, texts: &[impl AsRef<str>]) {
    let is_too_long = texts.iter().map(|text| text.as_ref().chars().count()).sum::<usize>() > ALL_MAX;
    let length_max = if is_too_long { ONE_MAX } else { usize::MAX };
    let mut remaining = ALL_MAX;
    let mut seen = HashSet::new();
    for text in texts {
        let warning: String = text.as_ref().chars().take(length_max).collect();
        let length = warning.chars().count();
        if length > remaining || !seen.insert(text.as_ref()) {
            continue;
        }
        remaining -= length;
        // A text with control characters is not allowed in a header.
        if let Ok(value) = HeaderValue::from_bytes(quoted(&warning).as_bytes()) {
            headers.append(WARNING, value);
        }
    }
}

/// Like [`add`], before the warnings that the response has already.
pub(crate) fn add_first(headers: &mut HeaderMap, texts: &[impl AsRef<str>]) {
    let others: Vec<HeaderValue> = headers.get_all(WARNING).iter().cloned().collect();
    headers.remove(WARNING);
    add(headers, texts);
    for other in others {
        headers.append(WARNING, other);
    }
}

/// Formats a warning: code 299 (persistent), no agent, and the text as a quoted string.
fn quoted(text: &str) -> String {
    let mut out = String::from("299 - \"");
    for character in text.chars() {
        if matches!(character, '"' | '\\') {
            out.push('\\');
        }
        out.push(character);
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(texts: &[&str]) -> Vec<String> {
        let mut headers = HeaderMap::new();
        add(&mut headers, &texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
        headers.get_all(WARNING).iter().map(|value| String::from_utf8(value.as_bytes().to_vec()).unwrap()).collect()
    }

    #[test]
    fn a_warning_is_quoted_and_sent_once() {
        let headers = warnings(&["unknown field \"a\\b\"", "größer", "größer", "two\nlines"]);
        assert_eq!(headers, [r#"299 - "unknown field \"a\\b\"""#, r#"299 - "größer""#]);
    }

    #[test]
    fn many_warnings_are_truncated() {
        let texts: Vec<String> = (0..40).map(|nth| format!("{nth:03}{}", "x".repeat(400))).collect();
        let headers = warnings(&texts.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!((headers.len(), headers[0].len()), (ALL_MAX / ONE_MAX, "299 - \"\"".len() + ONE_MAX));
    }
}
