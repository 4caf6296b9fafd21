//! Properties of generated inputs. The seed is fixed, so every run tests the same ones.

#[path = "../../../../tests/fuzz/src/dockerfiles.rs"]
mod fuzz_targets;

use dockerfile::pattern::Patterns;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::*;

const SEEDS: [&str; 3] = [
    include_str!("../../../../tests/fuzz/seeds/dockerfile/0"),
    include_str!("../../../../tests/fuzz/seeds/dockerfile/1"),
    include_str!("../../../../tests/fuzz/seeds/dockerfile/2"),
];
const FRAGMENTS: &[&str] = &[
    "$", "${", "}", ":-", "#", "%", "/", "..", "*", "\\", "\"", "'", "<<", "-", "=", ",", " ", "\n", "\r", "é", "0",
    "[", "]",
];

/// Matches a pattern by trying all alternatives, which is slow but evidently right.
fn matches_slowly(pattern: &str, path: &str) -> bool {
    let mut suffixes = (0..=path.len()).map(|start| path.split_at(start));
    if let Some(rest) = pattern.strip_prefix("**/") {
        return suffixes.any(|(head, tail)| (head.is_empty() || head.ends_with('/')) && matches_slowly(rest, tail));
    }
    match pattern.split_at_checked(1) {
        None => path.is_empty() || path.starts_with('/'),
        Some(("*", rest)) => suffixes.any(|(head, tail)| !head.contains('/') && matches_slowly(rest, tail)),
        Some(("?", rest)) => path.strip_prefix(|first| first != '/').is_some_and(|tail| matches_slowly(rest, tail)),
        Some((literal, rest)) => path.strip_prefix(literal).is_some_and(|tail| matches_slowly(rest, tail)),
    }
}

#[test]
fn the_seeds_of_the_fuzz_target_are_valid() {
    for seed in SEEDS {
        plan(seed);
        fuzz_targets::plan(seed.as_bytes());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(41), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn damaged_files_give_an_error_or_a_sound_plan(
        seed in select(&SEEDS),
        edits in vec((any::<Index>(), select(FRAGMENTS), 0..3_usize), 1..4),
    ) {
        let mut content = seed.as_bytes().to_vec();
        for (position, fragment, removed) in edits {
            let start = position.index(content.len() - removed);
            content.splice(start..start + removed, fragment.bytes());
        }
        fuzz_targets::plan(&content);
    }

    #[test]
    fn any_argument_gives_an_error_or_a_sound_plan(fragments in vec(select(FRAGMENTS), 0..10)) {
        for start in ["WORKDIR ${A", "COPY a ", "RUN ", "RUN --mount=dst=", "ADD git@a:b", "LABEL a="] {
            fuzz_targets::plan(format!("FROM base\nENV A=é/..0\n{start}{}", fragments.concat()).as_bytes());
        }
    }

    #[test]
    fn escaped_values_survive(value in "[ -~é]{0,20}") {
        let escaped = value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$");
        let plan = stage(&format!("ARG A=\"{escaped}\"\nENV B=$A\nRUN true"));
        prop_assert_eq!(variable(&plan, "B"), Some(value));
    }

    #[test]
    fn patterns_match_like_a_backtracking_matcher(
        pattern in r"((\*\*/)?\*?([ab?]\*?){1,2}/){0,2}(\*\*/)?\*?([ab?]\*?){1,2}",
        path in "([ab]{1,3}/){0,3}[ab]{1,3}",
    ) {
        let patterns = Patterns::new(std::slice::from_ref(&pattern)).unwrap();
        prop_assert_eq!(patterns.excludes(&path), matches_slowly(&pattern, &path));
    }

    #[test]
    fn skipped_directories_have_no_included_file(input in r"([ab]/){1,3}[ab](\n!?([ab*?]|\*\*)(/[ab*]|/\*\*){0,2}){1,4}") {
        fuzz_targets::patterns(input.as_bytes());
    }
}
