//! Tests of the layers that `COPY` makes.

use dockerfile::plan::{Mode, Source};

use super::*;
use crate::tree::tests::{listing, words};

const CONTEXT: &str = "a.txt b.md link->src/lib src/ src/lib/ src/lib/c.txt src/main.rs";
const STAGE: &str = "app/ file lib->/usr/lib usr/ usr/lib/";

fn instruction(destination: &str) -> Copy {
    Copy {
        from: Source::Main,
        inputs: Vec::new(),
        destination: destination.to_owned(),
        owner: None,
        mode: None,
        excludes: Vec::new(),
        is_linked: false,
        keeps_parents: false,
    }
}

/// Returns the layer of `COPY PATTERN DESTINATION`, or its error.
fn layer(pattern: &str, destination: &str, change: impl FnOnce(&mut Copy)) -> std::result::Result<Vec<Entry>, String> {
    let mut copy = instruction(destination);
    change(&mut copy);

    let (context, excludes) = (listing(CONTEXT), Patterns::new(&copy.excludes).unwrap());
    let selections = match copy.keeps_parents {
        true => select::with_parents(&context, pattern, &excludes),
        false => select::matching(&context, pattern, &excludes, false),
    };
    place::place(&listing(STAGE), &copy, selections.unwrap().ok_or("not found")?).map_err(|error| error.to_string())
}

#[track_caller]
fn check(pattern: &str, destination: &str, change: impl FnOnce(&mut Copy), expected: &str) {
    assert_eq!(layer(pattern, destination, change).map_or_else(|error| error, |entries| words(&entries)), expected);
}

#[test]
fn a_file_goes_into_a_directory_or_takes_the_name_of_the_destination() {
    check("a.txt", "/app", |_| {}, "app/ app/a.txt");
    check("a.txt", "/new", |_| {}, "new");
    check("../a.txt", "/new/", |_| {}, "new/ new/a.txt");
    check("a.txt", "/file/", |_| {}, "/file is not a directory");
    check("a.txt", "/.wh.a", |_| {}, "/.wh.a: a layer cannot hold a name that begins with .wh.");
}

#[test]
fn a_directory_stands_for_its_content_and_links_are_followed_on_both_sides() {
    check("link", "/lib", |_| {}, "usr/ usr/lib/ usr/lib/c.txt");
    check("src", "/", |_| {}, "main.rs usr/ usr/lib/ usr/lib/c.txt");
    check("src", "/", |copy| copy.is_linked = true, "lib/ lib/c.txt main.rs");
}

#[test]
fn only_a_wildcard_may_match_nothing() {
    check("*.[tm]*", "/app/", |_| {}, "app/ app/a.txt app/b.md");
    check("*/lib/*.txt", "/app/", |_| {}, "app/ app/c.txt");
    check("*.lock", "/app/", |_| {}, "");
    check("a.lock", "/app/", |_| {}, "not found");
}

#[test]
fn excludes_and_parents_choose_the_paths() {
    check("src", "/app", |copy| copy.excludes = vec!["**/*.txt".into()], "app/ app/lib/ app/main.rs");
    check("*.*", "/app/", |copy| copy.excludes = vec!["*.md".into()], "app/ app/a.txt");
    check("**/c.txt", "/app/", |copy| copy.keeps_parents = true, "app/ app/src/ app/src/lib/ app/src/lib/c.txt");
    check("src/./lib/*", "/app/", |copy| copy.keeps_parents = true, "app/ app/lib/ app/lib/c.txt");
    check("src/none", "/app/", |copy| copy.keeps_parents = true, "not found");
}

#[test]
fn the_owner_applies_to_new_directories_and_not_to_existing_ones() {
    let options = |copy: &mut Copy| (copy.owner, copy.mode) = (Some("7".into()), Some(Mode::parse("600").unwrap()));
    let entries = layer("a.txt", "/app/new/", options).unwrap();
    let found: Vec<_> = entries.iter().map(|entry| (entry.info.uid, entry.info.gid, entry.info.mode)).collect();
    assert_eq!(found, [(0, 0, 0o755), (7, 7, 0o755), (7, 7, 0o600)]);

    let unknown = "unable to find user nobody: it is not in the stage's /etc/passwd";
    check("a.txt", "/", |copy| copy.owner = Some("nobody".into()), unknown);
}

#[test]
fn an_archive_replaces_files_and_directories_but_keeps_links_to_directories() {
    let unpacked = |archives: &[&str]| {
        let selections = archives.iter().map(|files| Selection::Archive(listing(files).into_entries())).collect();
        let entries = place::place(&listing(STAGE), &instruction("/"), selections);
        entries.map_or_else(|error| error.to_string(), |entries| words(&entries))
    };

    assert_eq!(unpacked(&["app file/ file/a"]), "app file/ file/a");
    assert_eq!(unpacked(&["lib/ lib/a"]), "usr/ usr/lib/ usr/lib/a");
    assert_eq!(unpacked(&["app/ app/a", "app->usr"]), "app->usr");
    assert_eq!(unpacked(&["app", "app/"]), "/app is replaced twice: use an ADD for each archive");
}
