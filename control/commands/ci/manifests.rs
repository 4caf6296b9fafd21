//! Finds and reads what `--manifests` names: files, directory trees, kustomizations and Helm charts.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;

use super::account::Account;
use super::charts::Chart;
use super::command::{ToolError, output};

/// Extensions of the manifests in a directory, in any case.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Files that make a directory a kustomization.
const KUSTOMIZATION_FILES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
/// File that makes a directory a Helm chart.
const CHART_FILE: &str = "Chart.yaml";

/// A path with objects.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    File(PathBuf),
    Kustomization(PathBuf),
    Chart(PathBuf),
}

/// A part of the application. Parts are deployed in order.
pub(super) enum Part {
    Objects(Vec<Value>),
    Chart(Chart),
}

/// Reads the parts that the paths name.
pub(super) async fn read(paths: &[PathBuf], account: &Account) -> anyhow::Result<Vec<Part>> {
    let mut sources = Vec::new();
    for path in paths {
        sources.extend(find(path).with_context(|| format!("--manifests {}", path.display()))?);
    }

    let mut parts = Vec::new();
    for group in sources.chunk_by(|a, b| matches!((a, b), (Source::File(_), Source::File(_)))) {
        parts.push(match group {
            [Source::Chart(path)] => Part::Chart(Chart::open(path, account).await?),
            [Source::Kustomization(path)] => {
                let objects = kustomize(path, account).await;
                Part::Objects(objects.with_context(|| format!("cannot build the kustomization {}", path.display()))?)
            }
            files => {
                let files: Vec<PathBuf> = files.iter().map(|file| file.path().to_owned()).collect();
                Part::Objects(cli::manifest::read(&files)?)
            }
        });
    }
    Ok(parts)
}

/// Builds a kustomization with the user's Kustomize, or else with the one in kubectl.
async fn kustomize(directory: &Path, account: &Account) -> anyhow::Result<Vec<Value>> {
    // Kustomize takes a relative path that looks like a URL for a Git repository.
    let directory = std::path::absolute(directory)?;
    for (program, verb) in [("kustomize", "build"), ("kubectl", "kustomize")] {
        match output(account.command(program).arg(verb).arg(&directory)).await {
            Err(ToolError::Missing { .. }) => {}
            built => return Ok(cli::manifest::parse(&built?, "its output")?),
        }
    }
    Err(ToolError::Missing { program: "kustomize or kubectl".to_owned() }.into())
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

    fn path(&self) -> &Path {
        match self {
            Self::File(path) | Self::Kustomization(path) | Self::Chart(path) => path,
        }
    }
}

/// Returns the sources at or below a path, in alphabetical order.
fn find(path: &Path) -> anyhow::Result<Vec<Source>> {
    if path != Path::new("-") {
        std::fs::metadata(path)?;
    }
    if let Some(source) = Source::of(path) {
        return Ok(vec![source]);
    }

    let mut sources = Vec::new();
    walk(path, &mut HashSet::new(), &mut sources)?;
    anyhow::ensure!(!sources.is_empty(), "the directory has no manifests, kustomizations or Helm charts");

    // They are usually a base and its overlays, of which only one is meant.
    let kustomizations = sources.iter().filter(|source| matches!(source, Source::Kustomization(_)));
    let kustomizations: Vec<String> = kustomizations.map(|source| source.path().display().to_string()).collect();
    anyhow::ensure!(
        kustomizations.len() <= 1,
        "the directory has several kustomizations ({}): pass those that you want with --manifests",
        kustomizations.join(", ")
    );
    Ok(sources)
}

/// Adds the sources below a directory. `visited` ends the loops that symbolic links can form.
fn walk(directory: &Path, visited: &mut HashSet<PathBuf>, sources: &mut Vec<Source>) -> anyhow::Result<()> {
    let unreadable = || format!("cannot read {}", directory.display());
    if !visited.insert(directory.canonicalize().with_context(unreadable)?) {
        return Ok(());
    }

    let entries = std::fs::read_dir(directory).with_context(unreadable)?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>().with_context(unreadable)?;
    paths.retain(|path| path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b".")));
    paths.sort();

    for path in paths {
        let extension = path.extension().unwrap_or_default();
        if path.is_dir() {
            match Source::of(&path) {
                Some(source) => sources.push(source),
                None => walk(&path, visited, sources)?,
            }
        } else if EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)) {
            sources.push(Source::File(path));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(files: &[&str]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| root.path().join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
        root
    }

    #[test]
    fn a_tree_is_searched_down_to_charts_and_kustomizations() {
        let root = tree(&[
            "a/deep/one.YAML",
            "b.json",
            "chart/Chart.yaml",
            "chart/templates/pod.yaml",
            "overlay/kustomization.yaml",
            "overlay/patch.yaml",
            "README.md",
            ".github/workflow.yml",
        ]);
        let path = |name: &str| root.path().join(name);
        std::os::unix::fs::symlink(root.path(), path("a/loop")).unwrap();

        let sources = [
            Source::File(path("a/deep/one.YAML")),
            Source::File(path("b.json")),
            Source::Chart(path("chart")),
            Source::Kustomization(path("overlay")),
        ];
        assert_eq!(find(root.path()).unwrap(), sources);
        assert_eq!(find(&path("chart/Chart.yaml")).unwrap(), sources[2..3]);
        assert_eq!(find(&path("overlay/kustomization.yaml")).unwrap(), sources[3..]);
    }

    #[test]
    fn a_base_and_its_overlays_are_not_applied_together() {
        let root = tree(&["base/kustomization.yaml", "overlays/test/kustomization.yaml"]);
        assert!(find(root.path()).unwrap_err().to_string().contains("several kustomizations"));
    }
}
