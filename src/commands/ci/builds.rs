//! Images that a temporary cluster builds before it applies manifests.

use std::path::Path;

use anyhow::Context;
use cli::Client;
use cli::arguments::{BuildImage, Export, Image, ImageCommand};

use crate::commands::build::Job;
use crate::commands::wasm::stored_login;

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
pub(super) async fn build(client: &Client, job: Job, socket: &Path, nodes: u8) -> anyhow::Result<()> {
    let images = job.tags.clone();
    job.run_on(socket).await?;
    if nodes == 1 {
        return Ok(());
    }

    let folder = tempfile::tempdir().context("cannot create a temporary directory")?;
    let archive = folder.path().join("image.tar");
    let command = ImageCommand::Export(Export { images, output: Some(archive.clone()) });
    cli::image::run(client, &Image { node: None, kubeconfig: None, command }, &stored_login).await?;
    super::images::import(client, archive, None).await
}
