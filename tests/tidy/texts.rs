//! Text files: forbidden hosts and paths, expected files, and broken links.

use std::path::Path;

use super::check;
use super::files::{File, root, texts};

/// Hosts of package registries, and folders of a developer's machine.
const FORBIDDEN: [&str; 6] = [
    concat!("crates", ".io"),
    concat!("pypi", ".org"),
    concat!("registry.npmjs", ".org"),
    concat!("deb.debian", ".org"),
    concat!("/wo", "rk/"),
    concat!("/ro", "ot/"),
];
/// Files that readers expect at the root.
const EXPECTED: [&str; 9] = [
    "README.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "LICENSE",
    "NOTICE",
    "Cargo.lock",
    "rust-toolchain.toml",
];
/// Test data for file patterns, whose paths name no pages of the manual.
const PATTERN_EXAMPLES: [&str; 2] = ["tests/fuzz/seeds/", "node/dockerfile/tests/"];

#[test]
fn files_contain_no_registry_host_or_local_path() {
    let mut findings = Vec::new();
    // Lock files are generated, and contain the registry.
    for file in texts().iter().filter(|file| !file.path.ends_with("Cargo.lock")) {
        for (index, line) in file.text.lines().enumerate() {
            for word in FORBIDDEN.iter().filter(|word| contains_word(line, word)) {
                findings.push(format!("{}:{}: contains {word}: remove it", file.path, index + 1));
            }
        }
    }
    check(findings);
}

/// Whether the line contains the word; a folder counts only at the beginning of a path.
fn contains_word(line: &str, word: &str) -> bool {
    let inside = |letter: char| letter.is_alphanumeric() || "_.-}/".contains(letter);
    line.match_indices(word).any(|(at, _)| !word.starts_with('/') || !line[..at].ends_with(inside))
}

#[test]
fn expected_files_exist() {
    let missing = EXPECTED.iter().filter(|path| !root().join(path).is_file());
    check(missing.map(|path| format!("{path}: missing: add it")).collect());
}

#[test]
fn relative_links_lead_to_existing_files_and_headings() {
    let mut findings = Vec::new();
    let all = texts();
    for file in all.iter().filter(|file| file.path.ends_with(".md")) {
        for (line, target) in links(&file.text) {
            if let Err(problem) = check_link(file, &target, all) {
                findings.push(format!("{}:{line}: [..]({target}) {problem}", file.path));
            }
        }
    }
    check(findings);
}

#[test]
fn pages_that_source_files_name_exist() {
    let mut findings = Vec::new();
    for file in texts().iter().filter(|file| !PATTERN_EXAMPLES.iter().any(|path| file.path.starts_with(path))) {
        for (index, line) in file.text.lines().enumerate() {
            for page in named_pages(line).filter(|page| !root().join(page).is_file()) {
                findings.push(format!("{}:{}: {page} does not exist: correct the path", file.path, index + 1));
            }
        }
    }
    check(findings);
}

/// Paths of the manual's pages in a line, without those in URLs.
fn named_pages(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|letter: char| !letter.is_alphanumeric() && !"/._-:".contains(letter));
    let paths = words.filter(|word| !word.contains("://")).filter_map(|word| Some(&word[word.find("docs/")?..]));
    paths.filter_map(|path| Some(&path[..path.find(".md")? + ".md".len()]))
}

#[test]
fn every_page_is_listed_in_its_section_and_in_the_index() {
    let links_to = |list: &Path, page: &Path| {
        let text = std::fs::read_to_string(root().join(list)).unwrap_or_default();
        links(&text).iter().any(|(_, target)| list.with_file_name(target) == page)
    };

    let mut findings = Vec::new();
    let index = Path::new("docs/README.md");
    for file in texts().iter().filter(|file| file.path.starts_with("docs/") && file.path.ends_with(".md")) {
        let page = Path::new(&file.path);
        // The index leaves out the pages of single commands.
        let is_command = page.starts_with("docs/reference/commands");
        let section = page.with_file_name("README.md");
        let lists = if is_command { vec![section.as_path()] } else { vec![section.as_path(), index] };
        for list in lists.into_iter().filter(|list| *list != page && !links_to(list, page)) {
            findings.push(format!("{}: {} does not link to it: add it there", file.path, list.display()));
        }
    }
    check(findings);
}

/// Relative links of a Markdown text outside of code, with their line numbers.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    let mut fenced = false;
    for (index, line) in text.lines().enumerate() {
        fenced ^= line.trim_start().starts_with("```");
        if fenced {
            continue;
        }
        let prose: String = line.split('`').step_by(2).collect::<Vec<_>>().join("`");
        for part in prose.split("](").skip(1) {
            let target = part.split([')', ' ']).next().unwrap();
            if !target.contains("://") && !target.starts_with("mailto:") {
                links.push((index + 1, target.to_owned()));
            }
        }
    }
    links
}

fn check_link(from: &File, target: &str, all: &[File]) -> Result<(), &'static str> {
    let (path, anchor) = target.split_once('#').map_or((target, None), |(path, anchor)| (path, Some(anchor)));
    let folder = root().join(&from.path).parent().unwrap().to_owned();
    let path = if path.is_empty() { root().join(&from.path) } else { folder.join(path) };
    let path = path.canonicalize().map_err(|_| "is broken, there is no such file: correct it")?;
    let (Some(anchor), Ok(path)) = (anchor, path.strip_prefix(root().canonicalize().unwrap())) else { return Ok(()) };
    let page = all.iter().find(|file| Path::new(&file.path) == path);
    let page = page.filter(|page| page.path.ends_with(".md"));
    match page.is_none_or(|page| headings(&page.text).any(|heading| heading == anchor)) {
        true => Ok(()),
        false => Err("is broken, the file has no such heading: correct it"),
    }
}

/// Anchors of the headings of a Markdown text.
fn headings(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter(|line| line.starts_with('#')).map(|line| {
        let letters = line.trim_start_matches('#').trim().chars();
        let letters = letters.filter(|letter| letter.is_alphanumeric() || [' ', '-', '_'].contains(letter));
        letters.map(|letter| if letter == ' ' { '-' } else { letter.to_ascii_lowercase() }).collect()
    })
}

#[test]
fn links_are_found_outside_code() {
    let text = "# Two words\nsee [a](x.md#b) and `[c](d)`, [e](https://f)\n```\n[g](h)\n```\n";
    assert_eq!(links(text), [(2, "x.md#b".to_owned())]);
    assert_eq!(headings(text).collect::<Vec<_>>(), ["two-words"]);
}

#[test]
fn pages_are_found_in_messages_and_paths() {
    let line =
        r#"(see docs/README.md). include_str!("../docs/start/install.md") https://a/docs/start/tutorial.md docs/"#;
    assert_eq!(named_pages(line).collect::<Vec<_>>(), ["docs/README.md", "docs/start/install.md"]);
}
