//! Images for a temporary cluster: from files, or from the Docker or podman of this machine.

use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use cli::Client;
use cli::arguments::{Image, ImageCommand, Import};

use crate::commands::wasm::stored_login;

/// Programs that keep images on this machine. The first one that has the image is asked for it.
const ENGINES: [&str; 2] = ["docker", "podman"];

/// Loads `FILE`, `NAME=FILE`, or an image by its name.
pub(super) async fn load(client: &Client, image: &str) -> anyhow::Result<()> {
    if Path::new(image).exists() {
        return import(client, image.into(), None).await;
    }
    if let Some((name, file)) = image.split_once('=') {
        return import(client, file.into(), Some(name.to_owned())).await;
    }
    let engine = ENGINES
        .into_iter()
        .find(|engine| has_image(engine, image))
        .with_context(|| format!("no such file, and neither {} has an image with that name", ENGINES.join(" nor ")))?;
    let mut saving = Command::new(engine)
        .args(["save", image])
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run {engine} save"))?;
    let archive = saving.stdout.take().context("cannot read the saved image")?;
    let path = PathBuf::from(format!("/proc/self/fd/{}", archive.as_raw_fd()));
    let imported = import(client, path, None).await;
    // Otherwise it would wait for a reader.
    drop(archive);
    let status = saving.wait()?;
    imported?;
    anyhow::ensure!(status.success(), "{engine} save failed with {status}");
    Ok(())
}

/// Whether an engine has an image of this name.
fn has_image(engine: &str, image: &str) -> bool {
    let mut inspect = Command::new(engine);
    let status = inspect.args(["image", "inspect", image]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

pub(super) async fn import(client: &Client, file: PathBuf, name: Option<String>) -> anyhow::Result<()> {
    let command = ImageCommand::Import(Import { file, name });
    let image = Image { node: None, kubeconfig: None, command };
    Ok(cli::image::run(client, &image, &stored_login).await?)
}
