//! Reads what `--manifests` names: files, kustomizations and Helm charts.

use std::path::Path;

use anyhow::Context;
use cli::arguments::Ci;
use cli::progress::Progress;
use serde_json::Value;

use super::account::Account;
use super::charts::Chart;
use super::command::{ToolError, output};
use super::sources::{Search, Source};

/// A part of the application. Parts are deployed in order.
pub(super) enum Part {
    Objects(Vec<Value>),
    Chart(Chart),
}

/// Reads the parts that the options name, and warns of the paths that it skips.
pub(super) async fn read(options: &Ci, account: &Account, progress: &Progress) -> anyhow::Result<Vec<Part>> {
    let search = Search::run(&options.manifests, options.recursive)?;
    for warning in &search.warnings {
        progress.print_line(&format!("warning: {warning}"));
    }

    let mut parts = Vec::new();
    for group in search.sources.chunk_by(|a, b| matches!((a, b), (Source::File(_), Source::File(_)))) {
        parts.push(match group {
            [Source::Chart(path)] => Part::Chart(Chart::open(path, account).await?),
            [Source::Kustomization(path)] => {
                let objects = kustomize(path, account).await;
                Part::Objects(objects.with_context(|| format!("cannot build the kustomization {}", path.display()))?)
            }
            files => {
                let files: Vec<_> = files.iter().map(|file| file.path().to_owned()).collect();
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
