//! `.dockerignore` and wildcards.

use dockerfile::pattern::{Patterns, has_wildcard, matches_name};

fn patterns(content: &str) -> Patterns {
    Patterns::parse_ignore_file(content.as_bytes()).unwrap()
}

#[test]
fn ignore_files_are_cleaned() {
    let patterns = patterns("\u{feff}# comment\r\n\r\n /target/ \r\n./a//b/../c\r\n! /a/keep\r\n #name");
    assert_eq!(patterns.texts(), ["target", "a/c", "!a/keep", "#name"]);
}

#[test]
fn malformed_patterns_are_refused_with_their_line() {
    for content in ["a\n!", "a\n[a", "a\nb\\", "a\n[]"] {
        assert_eq!(Patterns::parse_ignore_file(content.as_bytes()).unwrap_err().lines().unwrap().first, 2, "{content}");
    }
    assert!(Patterns::parse_ignore_file(b"\xff\xfea\0").unwrap_err().to_string().contains("UTF-16"));
}

#[test]
fn patterns_are_anchored_and_cover_everything_below() {
    let cases: [(&str, &[&str], &[&str]); 9] = [
        ("target", &["target", "target/a/b"], &["a/target", "targets"]),
        ("*.md", &["a.md", ".md", "a.md/b"], &["docs/a.md"]),
        ("*/temp?", &["a/temp1", "a/tempé/b"], &["temp1", "a/b/temp1", "a/temp/b"]),
        ("**/cache", &["cache", "a/b/cache/c"], &["a/xcache"]),
        ("a/**/b", &["a/b", "a/x/y/b"], &["ab", "a/xb"]),
        ("a/**", &["a/b", "a/b/c"], &["a"]),
        ("**.log", &["a.log", "a/b.log"], &["a.logs"]),
        ("*", &["a", ".git/a"], &["", "."]),
        ("*.md\n!README*.md\nREADME-secret.md", &["a.md", "README-secret.md"], &["README.md"]),
    ];
    for (content, excluded, included) in cases {
        let patterns = patterns(content);
        assert!(excluded.iter().all(|path| patterns.excludes(path)), "{content}");
        assert!(!included.iter().any(|path| patterns.excludes(path)), "{content}");
    }
}

#[test]
fn excluded_directories_are_only_read_for_exceptions() {
    let patterns = patterns("*\n!src/*/main.rs");
    assert!(patterns.excludes("src") && !patterns.excludes("src/app/main.rs"));
    assert!(["", "src", "src/app"].iter().all(|directory| patterns.may_include_below(directory)));
    assert!(!["target", "src2", "src/app/tests"].iter().any(|directory| patterns.may_include_below(directory)));
}

#[test]
fn names_match_like_in_go() {
    for (pattern, name) in
        [("*", ".a"), ("a*b?", "abbé"), ("[a-c][^a-c]", "bd"), (r"\*[\]]", "*]"), ("[!a]", "!"), ("**a", "ba")]
    {
        assert!(matches_name(pattern, name), "{pattern}");
    }
    for (pattern, name) in [("a", "ab"), ("?", ""), ("*", "a/b"), ("[!a]", "b"), ("[a", "[a"), ("[a-]", "a")] {
        assert!(!matches_name(pattern, name), "{pattern}");
    }
    assert_eq!(["a*", "[a]", r"\\?", r"a\*", "a"].map(has_wildcard), [true, true, true, false, false]);
}
