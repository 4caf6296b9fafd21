//! Finds the manifests, kustomizations and Helm charts in the paths of `--manifests`.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use anyhow::Context;

/// Extensions of the manifests in a directory, in any case.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Files that make a directory a kustomization.
const KUSTOMIZATION_FILES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
/// File that makes a directory a Helm chart.
const CHART_FILE: &str = "Chart.yaml";

/// A path with objects.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    File(PathBuf),
    Kustomization(PathBuf),
    Chart(PathBuf),
}

impl Source {
    /// Classifies a path. Returns `None` for an ordinary directory.
    fn of(path: &Path) -> Option<Self> {
        if path.is_dir() {
            if KUSTOMIZATION_FILES.iter().any(|file| path.join(file).is_file()) {
                return Some(Self::Kustomization(path.into()));
            }
            return path.join(CHART_FILE).is_file().then(|| Self::Chart(path.into()));
        }

        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let directory = || path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new(".")).to_owned();
        Some(match &*name {
            name if KUSTOMIZATION_FILES.contains(&name) => Self::Kustomization(directory()),
            CHART_FILE => Self::Chart(directory()),
            name if name.ends_with(".tgz") => Self::Chart(path.into()),
            _ => Self::File(path.into()),
        })
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            Self::File(path) | Self::Kustomization(path) | Self::Chart(path) => path,
        }
    }
}

/// The result of a search for sources.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// Sources in the order of their paths, and alphabetically within a directory.
    pub(super) sources: Vec<Source>,
    /// Explanations for the files that are skipped.
    pub(super) warnings: Vec<String>,
    is_recursive: bool,
    /// Directories that are not entered: they have their own flag, or a symbolic link leads back to them.
    excluded: HashSet<PathBuf>,
}

impl Search {
    pub(super) fn run(paths: &[PathBuf], is_recursive: bool) -> anyhow::Result<Self> {
        let excluded = paths.iter().filter_map(|path| path.canonicalize().ok()).collect();
        let mut search = Self { is_recursive, excluded, ..Self::default() };
        for path in paths {
            search.add(path).with_context(|| format!("--manifests {}", path.display()))?;
        }

        let is_empty = search.sources.is_empty() && !paths.is_empty();
        anyhow::ensure!(!is_empty, "--manifests names no manifests, kustomizations or Helm charts");
        Ok(search)
    }

    fn add(&mut self, path: &Path) -> anyhow::Result<()> {
        if path != Path::new("-") {
            std::fs::metadata(path)?;
        }
        if let Some(source) = Source::of(path) {
            self.sources.push(source);
            return Ok(());
        }

        let first = self.sources.len();
        self.walk(path, false)?;

        // Several are usually a base and its overlays, of which only one is meant.
        let kustomizations = self.sources[first..].iter().filter(|source| matches!(source, Source::Kustomization(_)));
        let kustomizations: Vec<String> = kustomizations.map(|source| source.path().display().to_string()).collect();
        anyhow::ensure!(
            kustomizations.len() <= 1,
            "the directory has several kustomizations ({}): pass those that you want with --manifests, or use --recursive=false",
            kustomizations.join(", ")
        );
        Ok(())
    }

    fn walk(&mut self, directory: &Path, is_nested: bool) -> anyhow::Result<()> {
        let unreadable = || format!("cannot read {}", directory.display());
        let entries = std::fs::read_dir(directory).with_context(unreadable)?;
        let paths = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>();
        let mut paths = paths.with_context(unreadable)?;
        paths.sort();

        for path in paths {
            if path.is_dir() {
                self.enter(&path)?;
            } else if !has_manifest_extension(&path) {
                // Directories of manifests also hold scripts and documents.
            } else if is_nested && is_other_data(&path) {
                self.warnings.push(format!("skipping {}, which has no Kubernetes objects", path.display()));
            } else {
                self.sources.push(Source::File(path));
            }
        }
        Ok(())
    }

    fn enter(&mut self, directory: &Path) -> anyhow::Result<()> {
        let is_hidden = directory.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        if !self.is_recursive || is_hidden || !self.excluded.insert(directory.canonicalize()?) {
            return Ok(());
        }
        match Source::of(directory) {
            Some(source) => self.sources.push(source),
            None => self.walk(directory, true)?,
        }
        Ok(())
    }
}

fn has_manifest_extension(path: &Path) -> bool {
    path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)))
}

/// Whether a file is valid YAML that does not even resemble a manifest, such as the values of a chart.
fn is_other_data(file: &Path) -> bool {
    let documents = std::fs::read(file).ok().and_then(|text| api_wire::yaml::read_documents(&text).ok());
    let is_object = |value: &serde_json::Value| value.get("kind").or_else(|| value.get("apiVersion")).is_some();
    documents.is_some_and(|documents| !documents.iter().any(|document| is_object(&document.value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(files: &[&str]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| root.path().join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(&file, if file.ends_with("values.yaml") { "replicas: 1" } else { "kind: Pod" }).unwrap();
        }
        root
    }

    #[test]
    fn a_tree_is_searched_down_to_charts_and_kustomizations() {
        let root = tree(&[
            "a/deep/one.YAML",
            "a/values.yaml",
            "b.json",
            "chart/Chart.yaml",
            "chart/templates/pod.yaml",
            "overlay/kustomization.yaml",
            "overlay/patch.yaml",
            "README.md",
            ".github/workflow.yml",
        ]);
        let path = |name: &str| root.path().join(name);
        let find = |name: &str, is_recursive| Search::run(&[path(name)], is_recursive).unwrap();
        std::os::unix::fs::symlink(root.path(), path("a/loop")).unwrap();

        let sources = [
            Source::File(path("a/deep/one.YAML")),
            Source::File(path("b.json")),
            Source::Chart(path("chart")),
            Source::Kustomization(path("overlay")),
        ];
        assert_eq!(find("", true).sources, sources);
        assert!(matches!(&find("", true).warnings[..], [warning] if warning.contains("a/values.yaml")));
        assert_eq!(find("", false).sources, sources[1..2]);
        assert_eq!(find("chart/Chart.yaml", true).sources, sources[2..3]);
        assert_eq!(find("overlay/kustomization.yaml", true).sources, sources[3..]);
    }

    #[test]
    fn a_subdirectory_with_its_own_flag_is_applied_once_and_in_that_place() {
        let root = tree(&["a/second.yaml", "first.yaml"]);
        let path = |name: &str| root.path().join(name);

        let sources = Search::run(&[path(""), path("a")], true).unwrap().sources;
        assert_eq!(sources, [Source::File(path("first.yaml")), Source::File(path("a/second.yaml"))]);
    }

    #[test]
    fn a_base_and_its_overlays_are_not_applied_together() {
        let root = tree(&["base/kustomization.yaml", "overlays/test/kustomization.yaml"]);
        let error = Search::run(&[root.path().to_owned()], true).unwrap_err();
        assert!(format!("{error:#}").contains("several kustomizations"));
    }
}
