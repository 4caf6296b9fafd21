//! `wasm push`: pushes a .wasm file or a Spin application to a registry.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use cli::arguments::Push;
use registry_client::image_builder::{WasmComponent, wasm_artifact};
use registry_client::{BlobStore, Digest, Reference};

use super::artifact::registry_client;
use super::spin_app;
use crate::registry_login::credentials;

/// Pushes a file that can run, and prints the reference with its digest, so that a pod can name exactly this artifact.
pub(crate) fn run(options: &Push) -> anyhow::Result<ExitCode> {
    let reference: Reference = options.reference.parse()?;
    anyhow::ensure!(reference.digest().is_none(), "{reference} contains a digest: push to a tag instead");
    let scratch = tempfile::tempdir().context("cannot create a temporary directory")?;
    let blobs = BlobStore::open(&scratch.path().join("blobs"))?;
    let digest = match spin_app::manifest_path(&options.file) {
        Some(manifest) => spin_app::package(&manifest, &blobs)?.1,
        None => package(&options.file, &blobs)?,
    };
    crate::single_threaded_runtime()?.block_on(async {
        let client = registry_client(&reference);
        client.push(&reference, credentials(&reference)?.as_ref(), &blobs, &digest, None).await.context("cannot push")
    })?;
    let pinned = reference.pinned(&digest);
    cli::output::line(&pinned.to_string()).context("cannot print the result")?;
    Ok(ExitCode::SUCCESS)
}

/// Stores the artifact for a .wasm file, and returns the digest of its manifest.
fn package(file: &Path, blobs: &BlobStore) -> anyhow::Result<Digest> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let artifact = wasm::inspect(&bytes)?;
    let component = (!wasm::is_module(&bytes))
        .then(|| WasmComponent { exports: artifact.exports.clone(), imports: artifact.imports.clone() });
    Ok(wasm_artifact(blobs, &bytes, component)?)
}
