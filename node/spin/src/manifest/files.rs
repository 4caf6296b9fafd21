//! Finds the static files that a manifest names.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use glob::Pattern;
use serde::Deserialize;

use super::ManifestComponent;
use crate::{Error, Result};

/// Characters that make a path a pattern.
const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Limit of a search, roughly in bytes of the paths that it handles. Cycles of symbolic links have countless paths.
const MAX_SEARCH_COST: usize = 256 << 20;

/// Cost of looking at a path, in addition to its length.
const VISIT_COST: usize = 128;

/// Maximum number of characters that the patterns of an application may compare in the worst case.
const MAX_MATCH_COST: usize = 1 << 30;

/// An item of a component's `files`.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged, expecting = "a pattern, or a table with source and destination")]
pub(super) enum FileMount {
    /// Files that the guest finds at their paths relative to the manifest.
    Pattern(String),
    /// A file or directory that the guest finds at another path.
    Placement { source: String, destination: String },
}

/// Finds files of an application on this machine, by their paths relative to the manifest. Returns `None`, or a path that
/// does not exist, for a missing file. For an image, it keeps symbolic links from leading out of the image.
pub type Locator<'a> = &'a dyn Fn(&Path) -> Option<PathBuf>;

/// A search for the files of an application.
pub(crate) struct FileSearch<'a> {
    locate: Locator<'a>,
    /// The rest of [`MAX_SEARCH_COST`].
    budget: usize,
    /// The rest of [`MAX_MATCH_COST`].
    match_budget: usize,
}

impl<'a> FileSearch<'a> {
    pub(crate) fn new(locate: Locator<'a>) -> Self {
        Self { locate, budget: MAX_SEARCH_COST, match_budget: MAX_MATCH_COST }
    }

    /// Returns a component's files on disk by the guest's paths, which have no leading slash.
    pub(crate) fn files_of(&mut self, component: &ManifestComponent) -> Result<BTreeMap<String, PathBuf>> {
        let excluded = component.exclude_files.iter().map(|text| Pattern::new(text).map_err(invalid_pattern(text)));
        let excluded = excluded.collect::<Result<Vec<_>>>()?;
        let exclusion_cost = excluded.iter().map(cost_per_byte).sum();

        let mut files = BTreeMap::new();
        for mount in &component.files {
            let (source, destination) = match mount {
                FileMount::Pattern(pattern) => (pattern, pattern),
                FileMount::Placement { source, destination } => (source, destination),
            };
            let path: PathBuf = Path::new(source).components().filter(|part| *part != Component::CurDir).collect();
            let is_pattern = matches!(mount, FileMount::Pattern(_)) && source.contains(WILDCARDS);
            let (base, pattern, destination) = match (self.locate)(&path) {
                Some(file) if file.is_file() => {
                    files.insert(guest_path(Path::new(destination))?, file);
                    continue;
                }
                Some(directory) if directory.is_dir() => (path.as_path(), "**/*", destination.as_str()),
                _ if is_pattern => (Path::new(""), source.as_str(), ""),
                _ => return Err(Error::Invalid(format!("{source} in `files` does not exist"))),
            };

            let found = self.matching_files(base, pattern)?;
            self.spend_on_matching(exclusion_cost, found.iter().map(|(name, _)| name.as_os_str().len()).sum())?;
            for (name, file) in found {
                self.spend(destination.len() + file.as_os_str().len())?;
                if !excluded.iter().any(|pattern| pattern.matches_path(&name)) {
                    let relative = name.strip_prefix(base).map_err(|_| outside(&name))?;
                    files.insert(guest_path(&Path::new(destination).join(relative))?, file);
                }
            }
        }
        Ok(files)
    }

    /// Returns the files that match a pattern: each path, which begins with `base`, and its location.
    fn matching_files(&mut self, base: &Path, pattern: &str) -> Result<Vec<(PathBuf, PathBuf)>> {
        let segments = pattern.split('/').filter(|segment| !["", "."].contains(segment));
        let segments = segments.map(|segment| Pattern::new(segment).map_err(invalid_pattern(pattern)));
        let segments = segments.collect::<Result<Vec<_>>>()?;

        let mut found = Vec::new();
        let mut pending = vec![(base.to_owned(), segments.as_slice())];
        while let Some((path, segments)) = pending.pop() {
            let Some(location) = (self.locate)(&path) else { continue };
            self.spend(VISIT_COST + location.as_os_str().len())?;
            match segments {
                [] if location.is_file() => found.push((path, location)),
                [name, rest @ ..] if !name.as_str().contains(WILDCARDS) => {
                    pending.push((path.join(name.as_str()), rest));
                }
                [segment, rest @ ..] if location.is_dir() => {
                    let is_recursive = segment.as_str() == "**";
                    let children = self.matching_entries(&path, &location, segment)?;
                    pending
                        .extend(children.into_iter().map(|child| (child, if is_recursive { segments } else { rest })));
                    pending.extend(is_recursive.then_some((path, rest)));
                }
                _ => {}
            }
        }
        Ok(found)
    }

    fn matching_entries(&mut self, directory: &Path, location: &Path, pattern: &Pattern) -> Result<Vec<PathBuf>> {
        let failed = |error| Error::io(format!("read {}", directory.display()))(error);
        self.spend(pattern.as_str().len())?;
        let cost = cost_per_byte(pattern);

        let mut entries = Vec::new();
        for entry in location.read_dir().map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            self.spend(directory.as_os_str().len() + name.len())?;
            self.spend_on_matching(cost, name.len())?;
            if pattern.matches_path(Path::new(&name)) {
                entries.push(directory.join(name));
            }
        }
        Ok(entries)
    }

    fn spend(&mut self, cost: usize) -> Result<()> {
        const MESSAGE: &str =
            "`files` covers too many paths: use narrower patterns, and remove cycles of symbolic links";
        self.budget = self.budget.checked_sub(cost).ok_or_else(|| Error::Invalid(MESSAGE.to_owned()))?;
        Ok(())
    }

    fn spend_on_matching(&mut self, cost_per_byte: usize, bytes: usize) -> Result<()> {
        const MESSAGE: &str = "`files` and `exclude_files` have too many or too long patterns for these files: use fewer \
            or shorter patterns, or leave the excluded files out of the application's directory";
        let rest = self.match_budget.checked_sub(cost_per_byte.saturating_mul(bytes));
        self.match_budget = rest.ok_or_else(|| Error::Invalid(MESSAGE.to_owned()))?;
        Ok(())
    }
}

/// Returns the most comparisons that a pattern needs for each byte of a path. The text between two `*` is tried at each
/// position until it matches, and is never tried again afterwards.
fn cost_per_byte(pattern: &Pattern) -> usize {
    let text = pattern.as_str();
    // In brackets, `*` is an ordinary character.
    if text.contains('[') { text.len() } else { 1 + text.split('*').skip(1).map(str::len).max().unwrap_or(0) }
}

fn guest_path(path: &Path) -> Result<String> {
    let mut names = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => names.push(name.to_string_lossy()),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => return Err(outside(path)),
        }
    }

    if names.is_empty() {
        return Err(Error::Invalid("the destination of a single file in `files` must include its name".to_owned()));
    }
    Ok(names.join("/"))
}

fn outside(path: &Path) -> Error {
    let path = path.display();
    Error::Invalid(format!(
        "{path} in `files` is outside the application's directory: give it a source and a destination"
    ))
}

fn invalid_pattern(text: &str) -> impl FnOnce(glob::PatternError) -> Error {
    move |error| Error::Invalid(format!("the file pattern {text:?} is invalid: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_by_segment_and_a_cycle_of_links_ends_the_search() {
        let dir = tempfile::tempdir().unwrap();
        let locate = |path: &Path| Some(dir.path().join(path));
        let find = |files: &str| {
            let component: ManifestComponent = toml::from_str(&format!("source = ''\nfiles = [{files}]")).unwrap();
            let found = FileSearch { budget: 100_000, ..FileSearch::new(&locate) }.files_of(&component);
            found.map_or_else(|error| error.to_string(), |files| files.into_keys().collect::<Vec<_>>().join(" "))
        };
        std::fs::create_dir_all(dir.path().join("web/css")).unwrap();
        for name in ["a.md", "web/b.md", "web/css/.c"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }

        assert_eq!(find("'./*'"), "a.md");
        assert_eq!(find("'**/*.md'"), "a.md web/b.md");
        assert_eq!(find("'w?b/css/*', 'missing/**/*'"), "web/css/.c");
        assert_eq!(find("{ source = './web/', destination = '/x' }"), "x/b.md x/css/.c");

        for name in ["web/one", "web/two"] {
            std::os::unix::fs::symlink(".", dir.path().join(name)).unwrap();
        }
        assert!(find("'web'").contains("too many paths"));
    }

    #[test]
    fn long_patterns_for_long_names_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let locate = |path: &Path| Some(dir.path().join(path));
        let count = |settings: String| {
            let component: ManifestComponent = toml::from_str(&format!("source = ''\n{settings}")).unwrap();
            let found = FileSearch { match_budget: 100_000, ..FileSearch::new(&locate) }.files_of(&component);
            found.map(|files| files.len()).map_err(|error| error.to_string())
        };
        for number in 0..10 {
            std::fs::write(dir.path().join(format!("{}{number}", "a".repeat(200))), "").unwrap();
        }

        assert_eq!(count("files = ['*']\nexclude_files = ['**/*.tmp', '*a7']".to_owned()), Ok(9));
        for pattern in [format!("*{}b", "a".repeat(100)), format!("*[{}]", "b*".repeat(50))] {
            for settings in [format!("files = ['{pattern}']"), format!("files = ['*']\nexclude_files = ['{pattern}']")]
            {
                assert!(count(settings).unwrap_err().contains("too long patterns"), "{pattern}");
            }
        }
    }
}
