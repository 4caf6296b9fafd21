//! Finds the static files that a manifest names.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use glob::Pattern;
use serde::Deserialize;

use super::ManifestComponent;
use crate::{Error, Result};

/// An item of a component's `files`.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged, expecting = "a pattern, or a table with source and destination")]
pub(super) enum FileMount {
    /// Files that the guest finds at their paths relative to the manifest.
    Pattern(String),
    /// A file or directory that the guest finds at another path.
    Placement { source: String, destination: String },
}

impl ManifestComponent {
    /// Returns the files on disk by the guest's paths, which have no leading slash. `dir` is the manifest's directory.
    pub(crate) fn find_files(&self, dir: &Path) -> Result<BTreeMap<String, PathBuf>> {
        let excluded = self.exclude_files.iter().map(|text| Pattern::new(text).map_err(invalid_pattern(text)));
        let excluded = excluded.collect::<Result<Vec<_>>>()?;
        let is_excluded = |file: &Path| {
            file.strip_prefix(dir).is_ok_and(|relative| excluded.iter().any(|pattern| pattern.matches_path(relative)))
        };

        let mut files = BTreeMap::new();
        for mount in &self.files {
            let (source, destination) = match mount {
                FileMount::Pattern(pattern) => (pattern, pattern),
                FileMount::Placement { source, destination } => (source, destination),
            };
            let path = dir.join(source);
            let is_pattern = matches!(mount, FileMount::Pattern(_)) && source.contains(['*', '?', '[']);
            let (base, pattern, destination) = if path.is_file() {
                files.insert(guest_path(Path::new(destination))?, path);
                continue;
            } else if path.is_dir() {
                (path.as_path(), "**/*", destination.as_str())
            } else if is_pattern {
                (dir, source.as_str(), "")
            } else {
                return Err(Error::Invalid(format!("{} in `files` does not exist", path.display())));
            };

            for file in matching_files(base, pattern)?.into_iter().filter(|file| !is_excluded(file)) {
                let relative = file.strip_prefix(base).map_err(|_| outside(&file))?;
                files.insert(guest_path(&Path::new(destination).join(relative))?, file);
            }
        }
        Ok(files)
    }
}

fn matching_files(base: &Path, pattern: &str) -> Result<Vec<PathBuf>> {
    let absolute = format!("{}/{pattern}", Pattern::escape(base.to_string_lossy().trim_end_matches('/')));
    let paths = glob::glob(&absolute).map_err(invalid_pattern(pattern))?.collect::<std::result::Result<Vec<_>, _>>();
    let paths = paths.map_err(|error| Error::io(format!("read {}", error.path().display()))(error.into_error()))?;
    Ok(paths.into_iter().filter(|path| path.is_file()).collect())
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
