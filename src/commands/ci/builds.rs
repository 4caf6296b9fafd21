//! Images that a temporary cluster builds before it applies manifests.

use std::path::Path;

use anyhow::Context;
use cli::Client;
use cli::arguments::{BuildImage, Export, Image, ImageCommand};
use sdk::wasm::stored_login;

use super::prepared::SiteNode;
use crate::commands::build::Job;

/// Reads `DIR` or `NAME=DIR`.
pub(super) fn prepare(flag: &str) -> anyhow::Result<Job> {
    let (name, directory) = flag.split_once('=').filter(|_| !Path::new(flag).exists()).unzip();
    let options = BuildImage {
        context: directory.unwrap_or(flag).into(),
        tags: name.map(str::to_owned).into_iter().collect(),
        ..BuildImage::default()
    };
    Job::prepare(&options).with_context(|| format!("--build {flag}"))
}

/// Builds an image on the first node, and copies it to the others.
pub(super) async fn build(client: &Client, job: Job, socket: &Path, nodes: &[SiteNode]) -> anyhow::Result<()> {
    let images = job.tags.clone();
    job.run_on(socket).await?;
    let [first, _, ..] = nodes else { return Ok(()) };

    let folder = tempfile::tempdir().context("cannot create a temporary directory")?;
    let archive = folder.path().join("image.tar");
    let command = ImageCommand::Export(Export { images, output: Some(archive.clone()) });
    // The other nodes may have an older image of this name.
    cli::image::run(client, &Image { node: Some(first.name.clone()), kubeconfig: None, command }, &stored_login)
        .await?;
    super::images::import(client, archive, None).await
}
