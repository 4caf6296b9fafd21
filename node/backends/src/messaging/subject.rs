//! Subjects and their patterns, in the syntax of NATS: tokens separated by dots. In a pattern, `*` stands for one token,
//! and a final `>` for one or more.

/// Maximum length of a subject or pattern in bytes.
const MAX_SUBJECT: usize = 1024;

/// Whether messages can be sent to this subject.
#[must_use]
pub fn is_valid_subject(subject: &str) -> bool {
    is_valid_pattern(subject) && !subject.split('.').any(is_wildcard)
}

/// Whether this is a subject, with or without wildcards.
#[must_use]
pub fn is_valid_pattern(pattern: &str) -> bool {
    pattern.len() <= MAX_SUBJECT
        && !pattern.contains(|character: char| character.is_whitespace() || character.is_control())
        && !pattern.split('.').any(str::is_empty)
        && !pattern.rsplit('.').skip(1).any(|token| token == ">")
}

/// Whether a pattern matches a subject. A leading wildcard does not match subjects that start with `$`: through those,
/// NATS is administered, and its key-value buckets are written.
#[must_use]
pub fn subject_matches(pattern: &str, subject: &str) -> bool {
    if subject.starts_with('$') && !pattern.starts_with('$') {
        return false;
    }

    let mut tokens = subject.split('.');
    for expected in pattern.split('.') {
        match tokens.next() {
            Some(_) if expected == ">" => return true,
            Some(token) if expected == "*" || expected == token => {}
            Some(_) | None => return false,
        }
    }
    tokens.next().is_none()
}

fn is_wildcard(token: &str) -> bool {
    token == "*" || token == ">"
}

/// Returns a glob pattern of Redis that matches at least the subjects of a pattern.
pub(super) fn to_glob(pattern: &str) -> String {
    let tokens = pattern.split('.').map(|token| if is_wildcard(token) { "*".to_owned() } else { escape_glob(token) });
    tokens.collect::<Vec<_>>().join(".")
}

/// Returns the glob pattern of Redis that matches only this text.
pub(crate) fn escape_glob(text: &str) -> String {
    let escape = |character: char| r"*?[]\".contains(character).then_some('\\').into_iter().chain([character]);
    text.chars().flat_map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_whole_tokens() {
        for (pattern, subject) in [("a.b", "a.b"), ("a.*", "a.b"), ("*.b", "a.b"), ("a.>", "a.b.c"), ("$KV.>", "$KV.a")]
        {
            assert!(subject_matches(pattern, subject), "{pattern} {subject}");
        }
        for (pattern, subject) in [("a", "a.b"), ("a.*", "a.b.c"), ("a.>", "a"), ("a*", "ab"), (">", "$JS.API.INFO")] {
            assert!(!subject_matches(pattern, subject), "{pattern} {subject}");
        }
    }

    #[test]
    fn only_patterns_have_wildcards() {
        assert!(is_valid_subject("orders.eu-1") && is_valid_pattern("orders.*.>"));
        assert!(!is_valid_subject("orders.*") && !is_valid_subject("orders.>"));
        for invalid in ["", "a..b", ".a", "a b", "a\r\nb", "a.>.b", &"a".repeat(MAX_SUBJECT + 1)] {
            assert!(!is_valid_pattern(invalid), "{invalid:?}");
        }
    }

    #[test]
    fn globs_escape_everything_but_wildcards() {
        assert_eq!(to_glob("a[1]?.*.b*.>"), r"a\[1\]\?.*.b\*.*");
    }
}
