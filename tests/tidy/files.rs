//! The files of the repository.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use super::code;

/// Folders without files of the repository.
const IGNORED: [&str; 2] = ["target", ".git"];

/// A text file.
#[derive(Debug)]
pub(crate) struct File {
    /// Path from the root.
    pub(crate) path: String,
    pub(crate) text: String,
    /// Code and comments, which many rules read and which take long to separate.
    parts: OnceLock<(String, String)>,
}

impl File {
    /// The code of a Rust file, with strings, characters and comments blanked out.
    pub(crate) fn code(&self) -> &str {
        &self.parts().0
    }

    /// The comments of a Rust file, with everything else blanked out.
    pub(crate) fn comments(&self) -> &str {
        &self.parts().1
    }

    fn parts(&self) -> &(String, String) {
        self.parts.get_or_init(|| code::split(&self.text))
    }
}

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// All text files, sorted by path.
pub(crate) fn texts() -> &'static [File] {
    static TEXTS: LazyLock<Vec<File>> = LazyLock::new(read_texts);
    &TEXTS
}

fn read_texts() -> Vec<File> {
    let mut paths = Vec::new();
    walk(root(), &mut paths);
    paths.sort();
    let file = |path: PathBuf| {
        // Binary files are skipped.
        let text = fs::read_to_string(&path).ok()?;
        let path = path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
        Some(File { path, text, parts: OnceLock::new() })
    };
    paths.into_iter().filter_map(file).collect()
}

/// All Rust files.
pub(crate) fn sources() -> Vec<&'static File> {
    texts().iter().filter(|file| file.path.ends_with(".rs")).collect()
}

fn walk(folder: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        if kind.is_dir() && !IGNORED.iter().any(|name| entry.file_name() == *name) {
            walk(&path, paths);
        } else if kind.is_file() && entry.file_name() != ".git" {
            paths.push(path);
        }
    }
}

/// Returns the path and the code of each source file of the binary, without tests.
pub(crate) fn product_code() -> Vec<(String, String)> {
    const DIRECTORIES: [&str; 5] = ["src/", "control/", "common/", "node/", "registry-client/"];
    let is_test = |path: &str| path.contains("/tests/") || path.ends_with("tests.rs");

    sources()
        .into_iter()
        .filter(|file| DIRECTORIES.iter().any(|directory| file.path.starts_with(directory)) && !is_test(&file.path))
        .map(|file| (file.path.clone(), file.code().split("\nmod tests {").next().unwrap().to_owned()))
        .collect()
}
