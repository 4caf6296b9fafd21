//! Images for a temporary cluster: from files, or from the Docker or podman of this machine.

use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use cli::Client;
use cli::arguments::{Image, ImageCommand, Import};
use nix::unistd::{AccessFlags, access};
use registry_client::Reference;

use crate::commands::image;

/// Programs that keep images on this machine. The first one that has the image is asked for it.
const ENGINES: [&str; 2] = ["docker", "podman"];

/// The place that an `--image` is loaded from.
pub(super) enum ImageSource {
    File { path: PathBuf, name: Option<String> },
    Engine { engine: &'static str, image: String },
}

impl ImageSource {
    /// Finds `FILE`, `NAME=FILE`, or an image by its name.
    pub(super) fn find(image: &str) -> anyhow::Result<Self> {
        if Path::new(image).exists() {
            return Self::file(image, None);
        }
        if let Some((name, file)) = image.split_once('=') {
            name.parse::<Reference>()?;
            return Self::file(file, Some(name));
        }

        let engine = ENGINES.into_iter().find(|engine| has_image(engine, image)).with_context(|| {
            format!("no such file, and neither {} has an image with that name", ENGINES.join(" nor "))
        })?;
        Ok(Self::Engine { engine, image: image.to_owned() })
    }

    fn file(path: &str, name: Option<&str>) -> anyhow::Result<Self> {
        // The file is not opened yet, because closing a named pipe would stop its writer.
        if path != "-" {
            access(path, AccessFlags::R_OK)
                .map_err(std::io::Error::from)
                .with_context(|| format!("cannot read {path}"))?;
        }
        Ok(Self::File { path: path.into(), name: name.map(str::to_owned) })
    }

    /// Loads the image into all nodes.
    pub(super) async fn load(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Self::File { path, name } => import(client, path, name).await,
            Self::Engine { engine, image } => import_from_engine(client, engine, &image).await,
        }
    }
}

/// Returns the names of the images that a node has.
pub(super) async fn list(client: &Client, node: &str) -> anyhow::Result<Vec<Reference>> {
    let images = super::waiting::get(client, &format!("/api/v1/nodes/{node}/proxy/images")).await?;
    Ok(why::image_references(&images))
}

async fn import_from_engine(client: &Client, engine: &str, image: &str) -> anyhow::Result<()> {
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
    Ok(image::run(client, image).await?)
}
