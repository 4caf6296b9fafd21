//! Detects an image's kind at its registry, for container runtimes that treat every image as a Linux image.

use registry_client::manifest::ImageConfig;
use registry_client::{Client, ClientConfig, Credentials, PullError, Reference};
use runtime_contract::SandboxKind;

use super::detect::{ManifestKind, detect};

/// Reads manifest and config at the registry. Of an image for several platforms the Linux variant is used.
///
/// # Errors
/// The registry fails or refuses.
pub async fn detect_remote_kind(
    registry: &ClientConfig,
    reference: &Reference,
    credentials: Option<&Credentials>,
) -> Result<SandboxKind, PullError> {
    let remote_image = Client::new(registry.clone()).remote_image(reference, credentials)?;
    let manifest = remote_image.manifest().await?;
    // Artifacts have no image config; then the layers decide.
    let config: ImageConfig = serde_json::from_slice(&remote_image.blob(&manifest.config).await?).unwrap_or_default();
    Ok(match detect(&manifest, &config) {
        Ok(ManifestKind::Image) => SandboxKind::Linux,
        Ok(ManifestKind::Artifact(_) | ManifestKind::Spin | ManifestKind::WasmImage) | Err(_) => SandboxKind::Wasm,
    })
}
