//! Platforms, modes, Git URLs and paths.

use dockerfile::path;
use dockerfile::plan::{GitUrl, Mode, Platform};

#[test]
fn platforms_are_normalized() {
    let cases = [
        ("Linux/x86_64", "linux/amd64"),
        ("linux/amd64/v3", "linux/amd64/v3"),
        ("linux/arm64/v8", "linux/arm64"),
        ("aarch64", "linux/arm64"),
        ("linux/arm", "linux/arm/v7"),
        ("linux/armel", "linux/arm/v6"),
        ("wasi/wasm", "wasi/wasm"),
        ("wasip1/wasm", "wasip1/wasm"),
    ];
    for (text, expected) in cases {
        assert_eq!(text.parse::<Platform>().unwrap().to_string(), expected);
    }
    for text in ["", "nonsense", "linux/", "linux/*", "a/b/c/d", "linux/amd64,linux/arm64"] {
        assert!(text.parse::<Platform>().is_err(), "{text}");
    }
}

#[test]
fn modes_apply_like_chmod() {
    let cases = [
        ("0640", 0o104_755, false, 0o100_640),
        ("+x", 0o644, false, 0o755),
        ("u=rwX,go=rX", 0o600, false, 0o644),
        ("u=rwX,go=rX", 0o700, false, 0o755),
        ("u=rwX,go=rX", 0o600, true, 0o755),
        ("g=u,o=", 0o604, false, 0o660),
        ("u+s-w,+t", 0o755, true, 0o5555),
    ];
    for (text, mode, is_directory, expected) in cases {
        assert_eq!(Mode::parse(text).unwrap().apply(mode, is_directory), expected, "{text}");
    }
    for text in ["", "888", "17777", "+755", "u", "u+q", "u+x,", "rwxr-xr-x"] {
        assert!(Mode::parse(text).is_err(), "{text}");
    }
}

#[test]
fn git_urls_have_a_revision_and_a_directory() {
    let cases = [
        ("https://example.com/a.git", "https://example.com/a.git", None, ""),
        ("git@example.com:a/b#pull/1/head:x/y/", "git@example.com:a/b", Some("pull/1/head"), "x/y"),
        ("ssh://git@example.com:22/a#:../../etc", "ssh://git@example.com:22/a", None, "etc"),
        ("github.com/a/b?branch=main&subdir=%2e%2e/x", "https://github.com/a/b", Some("refs/heads/main"), "x"),
        ("git://example.com/a?tag=v1&checksum=be1f", "git://example.com/a", Some("be1f"), ""),
    ];
    for (url, remote, revision, directory) in cases {
        let expected =
            GitUrl { remote: remote.into(), revision: revision.map(Into::into), directory: directory.into() };
        assert_eq!(GitUrl::parse(url), Some(expected));
    }
}

#[test]
fn other_urls_and_disguised_options_are_not_git_urls() {
    let others =
        ["https://example.com/a.tar", "https://example.git", "./a.git", "file:///a.git", "ext::sh -c x", "a:b"];
    let options = [
        "-o@example.com:a",
        "git@-o:a",
        "git@example.com:-a",
        "ssh://-oProxyCommand=x/a",
        "ssh://a@%2dx/a",
        "git://a/b#%2db",
    ];
    for url in others.iter().chain(&options) {
        assert_eq!(GitUrl::parse(url), None, "{url}");
    }
}

#[test]
fn paths_are_cleaned_like_in_go() {
    for (text, expected) in
        [("", "."), ("a/..", "."), ("//a/./b/", "/a/b"), ("/../a", "/a"), ("../a/../../b", "../../b")]
    {
        assert_eq!(path::clean(text), expected);
    }
}
