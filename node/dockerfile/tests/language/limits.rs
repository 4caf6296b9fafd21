//! Small files that describe a lot of work.

use dockerfile::pattern::{Patterns, matches_name};
use dockerfile::{ErrorKind, SIZE_MAX};

use super::*;

#[test]
fn large_files_are_refused() {
    let content = vec![b'\n'; SIZE_MAX + 1];
    assert_eq!(error(&content).to_string(), "the Dockerfile is larger than the maximum of 1 MiB");
    assert_eq!(Patterns::parse_ignore_file(&content).unwrap_err().kind(), ErrorKind::TooLarge);
}

#[test]
fn growth_by_repetition_is_refused() {
    let large = format!("ENV A=0123456789\n{}", "ENV A=$A$A\n".repeat(16));
    let cases = [
        "ENV A=$A$A\n".repeat(64),
        "ENV B=${A//?/$A}".to_owned(),
        "RUN true\n".repeat(200),
        "FROM a\nCOPY --from=0 a b\n".to_owned()
            + &(1..200).map(|index| format!("FROM a\nCOPY --from={index} a b\n")).collect::<String>(),
        format!("WORKDIR /$A\n{}", "COPY a b\n".repeat(200)),
        format!("USER {}", "${A:-".repeat(100_000)),
        "EXPOSE 1-65535\n".repeat(100),
    ];
    for case in cases {
        assert_eq!(error(format!("FROM base AS a\n{large}{case}")).kind(), ErrorKind::TooLarge, "{case:.40}");
    }
}

#[test]
fn long_chains_of_stages_need_no_stack() {
    let plan = plan("FROM base AS a\n".to_owned() + &"FROM a AS a\n".repeat(10_000));
    assert_eq!((plan.stages.len(), plan.warnings.len()), (10_001, 100));
}

#[test]
fn wildcards_do_not_backtrack() {
    assert!(!matches_name(&format!("{}b", "*a".repeat(100)), &"a".repeat(255)));
    assert!(!Patterns::new(&[format!("{}[b]", "**/a/".repeat(100))]).unwrap().excludes(&"a/".repeat(500)));
}
