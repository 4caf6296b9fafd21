//! Encodings, directives, continuation lines and malformed instructions.

use dockerfile::ErrorKind;
use dockerfile::plan::{Input, Lines};

use super::*;

#[test]
fn a_file_from_windows_gives_the_same_plan() {
    let text = "# syntax=docker/dockerfile:1\nFROM base\nENV A=1 \\\n  B=2\nRUN <<EOF\n#!/bin/sh\necho\nEOF\nCOPY <<EOF /a\n$A\nEOF\n";
    assert_eq!(plan(format!("\u{feff}{}", text.replace('\n', "\r\n"))), plan(text));
}

#[test]
fn utf_16_is_refused_by_name() {
    let little_endian = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let big_endian = "\u{feff}FROM base".encode_utf16().flat_map(u16::to_be_bytes).collect();
    for content in [little_endian("\u{feff}FROM base"), little_endian("FROM base"), big_endian] {
        assert_eq!(error(content).to_string(), "the Dockerfile is encoded as UTF-16: save it as UTF-8");
    }
}

#[test]
fn invisible_mistakes_are_named() {
    assert!(error("FROM base\rRUN true\r").to_string().starts_with("the lines of the Dockerfile end in CR"));
    assert_eq!(error("FROM\u{a0}base").to_string(), r"unknown instruction: FROM\u{a0}base");
    assert!(error("FROM base\nRUN <<EOF\nEOF \n").to_string().ends_with("only \"EOF\", without spaces"));
}

#[test]
fn latin_1_is_kept_in_quoted_documents_and_reported_in_instructions() {
    let plan = plan(b"# J\xf6rg\nFROM base\nLABEL a=J\xf6rg\nCOPY <<'EOF' /a\nJ\xf6rg\r\nEOF");
    assert_eq!(last_copy(&plan).inputs, [Input::Inline { name: "EOF".into(), content: b"J\xf6rg\r\n".into() }]);
    assert!(
        matches!(&plan.warnings[..], [warning] if warning.starts_with("InvalidEncoding") && warning.ends_with("(line 3)"))
    );
}

#[test]
fn continuation_lines_skip_comments_and_empty_lines() {
    let plan = stage("  run echo a \\  \n  # comment \\\n\n  b\\\nc # not a comment");
    assert_eq!(last_run(&plan).argv[2], "echo a   bc # not a comment");
    assert_eq!(steps(&plan)[0].lines, Lines { first: 2, last: 6 });
    assert_eq!(steps(&plan)[0].text, "RUN echo a   bc # not a comment");
}

#[test]
fn the_escape_directive_frees_the_backslash() {
    let plan = plan("#  Escape = `\nFROM base\nENV A=c:\\ `\n B=`$x\nRUN dir c:\\");
    assert_eq!((variable(&plan, "A").unwrap(), variable(&plan, "B").unwrap()), ("c:\\".into(), "$x".into()));
    assert_eq!(last_run(&plan).argv[2], "dir c:\\");
}

#[test]
fn directives_only_count_at_the_top() {
    plan("# comment\n# syntax=other\n# escape=x\nFROM base");
    assert_eq!(error("# escape=`\n# escape=`\nFROM base").to_string(), "only one escape parser directive can be used");
    assert!(error("# escape=x\nFROM base").to_string().starts_with("invalid escape token 'x'"));
}

#[test]
fn only_dockers_own_frontends_are_accepted() {
    for frontend in
        ["docker/dockerfile", "docker.io/docker/dockerfile:1.7-labs", "docker/dockerfile-upstream:master@sha256:ab"]
    {
        plan(format!("# syntax={frontend}\nFROM base"));
        plan_with("FROM base", &with_arguments(&[("BUILDKIT_SYNTAX", frontend)]));
    }
    for frontend in ["example.com/docker/dockerfile:1", "docker/dockerfile-plus", "docker/dockerfile:1/other"] {
        let by_argument =
            try_plan("FROM base", &with_arguments(&[("BUILDKIT_SYNTAX", frontend)]), &json!({})).unwrap_err();
        for error in [error(format!("#!/usr/bin/env build\n# syntax={frontend}\nanother: language")), by_argument] {
            assert_eq!(error.kind(), ErrorKind::Unsupported);
            assert!(error.to_string().contains(frontend));
        }
    }
}

#[test]
fn a_file_needs_a_stage() {
    assert_eq!(error("").to_string(), "the Dockerfile cannot be empty");
    assert_eq!(error("# comment\n").to_string(), "file with no instructions");
    assert!(error("ARG A").to_string().contains("no stages"));
    assert!(error("RUN true\nFROM base").to_string().starts_with("no build stage in current context"));
}

#[test]
fn malformed_instructions_are_refused_with_their_line() {
    assert_refused(&[
        ("RUNN true", "unknown instruction: RUNN (did you mean RUN?)"),
        ("COPY --form=a b c", "unknown flag: --form (did you mean from?)"),
        ("ADD --from=a b c", "unknown flag: --from"),
        ("RUN --device=gpu true", "RUN --device is not supported"),
        ("COPY --link --link a b", "duplicate flag specified: --link"),
        ("COPY --link=yes a b", "expecting boolean value"),
        ("COPY --chown a b", "missing a value on flag: --chown"),
        ("COPY a", "COPY requires at least two arguments"),
        ("COPY a <<EOF\nEOF", "cannot accept a heredoc as a destination"),
        ("RUN <<EOF\n EOF", "unterminated heredoc"),
        ("FROM a b", "FROM requires either one or three arguments"),
        ("FROM a AS 1st", "invalid name for build stage"),
        ("ENV A", "ENV must have two arguments"),
        ("ENV A=1 B", "can't find = in \"B\""),
        ("LABEL =a", "LABEL names can not be blank"),
        ("WORKDIR", "WORKDIR requires exactly one argument"),
        ("CMD [1]", "strings only"),
        ("SHELL /bin/bash -c", "JSON form"),
        ("ONBUILD ONBUILD RUN true", "Chaining ONBUILD"),
        ("ONBUILD from a", "FROM isn't allowed as an ONBUILD trigger"),
        ("HEALTHCHECK CMD", "Missing command"),
        ("HEALTHCHECK curl localhost", "Unknown type \"CURL\""),
        ("HEALTHCHECK --interval=30 CMD true", "invalid --interval \"30\""),
        ("HEALTHCHECK --retries=-1 CMD true", "invalid --retries"),
        ("EXPOSE 65536", "invalid containerPort: 65536"),
        ("EXPOSE 80/http", "invalid proto: http"),
        ("STOPSIGNAL SIGNOPE", "invalid signal: SIGNOPE"),
        ("VOLUME $UNSET", "can not be an empty string"),
    ]);
}
