//! `docs/reference/annotations.md` and the source of the product have the same keys.

use std::collections::BTreeSet;
use std::path::Path;

use super::files_below;
use super::markdown::code_spans;
use crate::support::repository;

const PAGE: &str = "docs/reference/annotations.md";
const DOMAIN: &str = "bireme.dev/";
/// Directories with the source of the product.
const SOURCES: [&str; 5] = ["src", "node", "control", "registry-client", "common"];
/// Words that stand for the variable end of a key on the page.
const PLACEHOLDERS: [&str; 4] = ["CONTAINER", "NETWORK", "NODE", "PLUGIN"];

#[test]
fn the_page_lists_exactly_the_keys_of_the_source() {
    let page = std::fs::read_to_string(repository(PAGE)).unwrap();
    let first_cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let listed = first_cells.flat_map(code_spans).filter(|key| key.contains(DOMAIN));
    let listed: BTreeSet<&str> =
        listed.map(|key| PLACEHOLDERS.iter().find_map(|word| key.strip_suffix(word)).unwrap_or(key)).collect();

    let files = SOURCES.iter().flat_map(|directory| files_below(&repository(directory), "rs"));
    let sources: Vec<String> =
        files.filter(|file| is_product(file)).map(|file| std::fs::read_to_string(file).unwrap()).collect();
    let defined: BTreeSet<&str> = sources.iter().flat_map(|source| keys(source)).collect();
    assert!(defined.contains("bireme.dev/scale-from-zero"), "the search of the source is broken: {defined:?}");

    // The source also has the common prefix of a family of keys.
    let is_listed =
        |key: &str| listed.contains(key) || key.ends_with('/') && listed.iter().any(|it| it.starts_with(key));
    let missing: Vec<&&str> = defined.iter().filter(|key| !is_listed(key)).collect();
    let obsolete: Vec<&&str> = listed.difference(&defined).collect();
    assert!(missing.is_empty() && obsolete.is_empty(), "{PAGE}: add {missing:?}, remove {obsolete:?}");
}

fn is_product(file: &Path) -> bool {
    let parts = file.strip_prefix(repository("")).unwrap().with_extension("");
    !parts.iter().any(|part| ["tests", "test_support", "benches"].iter().any(|name| part == *name))
}

/// Returns the string literals before a file's unit tests that are a key in Bireme's domain, or the prefix of one.
fn keys(source: &str) -> impl Iterator<Item = &str> {
    let product = source.split("\nmod tests {").flat_map(|part| part.split("\n#[test]")).next().unwrap();
    let is_key = |text: &&str| text.chars().all(|letter| letter.is_ascii_alphanumeric() || "./-_".contains(letter));
    let is_api_version = |text: &&str| text.contains("bireme.dev/v1");
    product.split('"').filter(|text| text.contains(DOMAIN)).filter(is_key).filter(move |text| !is_api_version(text))
}
