//! `COPY` and `ADD`.

use dockerfile::plan::{GitUrl, Input, Mode, Source};

use super::*;

fn inputs(instruction: &str) -> Vec<Input> {
    last_copy(&stage(instruction)).inputs
}

fn path(pattern: &str, unpack: bool) -> Input {
    Input::Path { pattern: pattern.to_owned(), unpack }
}

#[test]
fn flags_and_sources_are_expanded() {
    let plan = stage(
        "ARG U=app M=644\ncopy --chown=$U --chmod=$M --link --parents --exclude=*.md --exclude=a [\"a b\", \"./$U/*\", \"x/\"]",
    );
    let expected = Copy {
        from: Source::Main,
        inputs: vec![path("a b", false), path("./app/*", false)],
        destination: "/x/".into(),
        owner: Some("app".into()),
        mode: Some(Mode::parse("644").unwrap()),
        excludes: vec!["*.md".into(), "a".into()],
        is_linked: true,
        keeps_parents: true,
    };
    assert_eq!(last_copy(&plan), expected);
    assert_eq!(history(&plan)[1], "COPY --parents --chown=app --chmod=644 a b ./app/* x/ # buildkit");
    assert_eq!(
        steps(&plan)[1].text,
        "COPY --chown=app --chmod=644 --link --parents --exclude=*.md --exclude=a [a b, ./app/*, x/]"
    );
}

#[test]
fn a_destination_says_whether_it_is_a_directory() {
    for (written, expected) in
        [(".", "/app/"), ("a", "/app/a"), ("a/", "/app/a/"), ("/a/.", "/a/"), ("../../b", "/b"), ("/", "/")]
    {
        assert_eq!(last_copy(&stage(&format!("WORKDIR /app\nCOPY a {written}"))).destination, expected);
    }
}

#[test]
fn documents_are_expanded_unless_their_delimiter_is_quoted() {
    let inline = |name: &str, content: &str| Input::Inline { name: name.into(), content: content.into() };
    assert_eq!(
        inputs("ENV A=1\nCOPY <<-a.txt <<\"b.txt\" c /etc/\n\t'$A' \\$A\n\ta.txt\n\t$A\nb.txt"),
        [inline("a.txt", "'1' $A\n"), inline("b.txt", "\t$A\n"), path("c", false)]
    );
}

#[test]
fn add_unpacks_local_archives_but_not_downloads() {
    let url = |checksum, unpack| Input::Url { url: "https://example.com/a.tar".into(), checksum, unpack };
    assert_eq!(
        inputs("ADD github.com/a.tar https://example.com/a.tar /"),
        [path("github.com/a.tar", true), url(None, false)]
    );
    assert_eq!(inputs("ADD --unpack=false a.tar /"), [path("a.tar", false)]);

    let digest = format!("sha256:{}", "0".repeat(64));
    assert_eq!(
        inputs(&format!("ADD --unpack --checksum={digest} https://example.com/a.tar /")),
        [url(Some(digest), true)]
    );
}

#[test]
fn git_options_come_from_flags_or_from_the_url() {
    let repository =
        GitUrl { remote: "https://example.com/a.git".into(), revision: Some("v1".into()), directory: "docs".into() };
    let expected = [Input::Git { repository, checksum: Some("be1f".into()), keep_git_dir: true }];
    assert_eq!(inputs("ADD --keep-git-dir --checksum=be1f https://example.com/a.git#v1:docs /"), expected);
    assert_eq!(inputs("ADD https://example.com/a.git?ref=v1&subdir=docs&commit=be1f&keep-git-dir /"), expected);
}

#[test]
fn invalid_sources_and_flags_are_refused() {
    assert_refused(&[
        ("COPY https://example.com/a /", "source can't be a URL for COPY"),
        ("COPY git@example.com:a /", "source can't be a git ref for COPY"),
        ("COPY --chmod=10000 a /", "invalid chmod parameter: '10000'"),
        ("COPY --exclude=[ a /", "syntax error in pattern"),
        ("ADD --checksum=sha256:0 a /", "checksum requires HTTP(S) or Git sources"),
        ("ADD --checksum=sha256:0 https://example.com/a /", "invalid checksum"),
        ("ADD --checksum=ab git@example.com:a?commit=cd /", "checksum conflicts"),
        ("ADD https://example.com/a.git#--upload-pack=x /", "invalid Git URL"),
        ("ADD https://example.com/a.git?mtime=commit /", "\"mtime=commit\" in a Git URL is not supported"),
    ]);
}
