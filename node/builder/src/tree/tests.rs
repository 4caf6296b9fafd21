//! Tests of trees, and a notation for them.

use super::*;

/// Makes a tree of words: `dir/`, `link->target` or `file`.
pub(crate) fn listing(words: &str) -> Listing {
    let entry = |word: &str| match (word.strip_suffix('/'), word.split_once("->")) {
        (_, Some((path, target))) => Entry::new(path, FileKind::Symlink(target.into()), 0o777),
        (Some(path), None) => Entry::new(path, FileKind::Directory, 0o755),
        (None, None) => Entry::new(word, FileKind::File, 0o644),
    };
    Listing::of_context(words.split_whitespace().map(entry).collect())
}

/// Writes files in the notation of [`listing`].
pub(crate) fn words(entries: &[Entry]) -> String {
    let word = |entry: &Entry| match &entry.info.kind {
        FileKind::Directory => format!("{}/", entry.info.path.display()),
        FileKind::Symlink(target) => format!("{}->{}", entry.info.path.display(), target.display()),
        _ => entry.info.path.display().to_string(),
    };
    entries.iter().map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn links_and_parents_never_lead_out_of_a_directory() {
    let outside = tempfile::tempdir().unwrap();
    let root = outside.path().join("root");
    std::fs::create_dir(&root).unwrap();
    std::fs::write(outside.path().join("secret"), "outside").unwrap();
    std::fs::write(root.join("secret"), "inside").unwrap();
    for (name, target) in [("up", Path::new("..")), ("absolute", outside.path()), ("loop", Path::new("loop"))] {
        std::os::unix::fs::symlink(target, root.join(name)).unwrap();
    }

    let content = |path: &str| read(&Directory::new(&root), Path::new(path), 100);
    assert_eq!(content("up/secret").unwrap().unwrap(), b"inside");
    assert_eq!(content("../../secret").unwrap().unwrap(), b"inside");
    assert_eq!(content("absolute/secret").unwrap(), None);
    assert!(content("loop").unwrap_err().to_string().contains("too many levels"));
}

#[test]
fn an_excluded_directory_stays_only_for_an_exception_in_it() {
    let tree = listing("a/ a/keep a/other a.txt b/ b/other");
    let excludes = Patterns::new(&["a".into(), "b".into(), "!*/keep".into()]).unwrap();
    let found = walk(&tree, Path::new(""), |path| Verdict::of_excludes(&excludes, path)).unwrap();
    assert_eq!(words(&found), "a/ a/keep a.txt");
}

#[test]
fn the_digest_of_files_depends_on_their_modes_and_not_on_their_times() {
    let digest = |mode, modified| {
        let mut entry = Entry::new("file", FileKind::File, mode);
        entry.info.modified = modified;
        let mut hasher = Hasher::default();
        hash_entries(&mut hasher, &[entry]).unwrap();
        hasher.finish()
    };
    assert_eq!(digest(0o644, 1), digest(0o644, 2));
    assert_ne!(digest(0o644, 1), digest(0o755, 1));
}
