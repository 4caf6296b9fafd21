//! Prepares images that have a Spin application as files, with its manifest in `/spin.toml`.

use std::path::{Path, PathBuf};

use registry_client::manifest::ProcessConfig;

use super::{ImageError, PullJob};
use crate::images::StoredImage;
use crate::images::detect::ManifestKind;
use crate::images::entrypoint::open_in_layers;
use crate::images::inspector::protocol::Job;
use crate::images::spin_package::IMAGE_MANIFEST;

/// Whether an image without a Wasm entrypoint is a Spin application.
pub(super) fn is_spin_image(kind: &ManifestKind, process: &ProcessConfig, layers: &[PathBuf]) -> bool {
    // `FROM scratch` without `--platform` gives a Linux image. Those that bring Spin itself remain Linux images.
    let has_programs = || {
        let mut command = process.entrypoint.iter().chain(&process.cmd).flatten();
        let has = |name| layers.iter().any(|layer| layer.join(name).symlink_metadata().is_ok());
        command.next().is_some_and(|program| program != "/" && program != IMAGE_MANIFEST) || has("bin") || has("usr")
    };
    (*kind == ManifestKind::WasmImage || !has_programs())
        && matches!(open_in_layers(layers, Path::new(IMAGE_MANIFEST)), Ok(Some(_)))
}

impl PullJob<'_> {
    pub(super) async fn prepare_spin_image(
        &self,
        process: ProcessConfig,
        mut layers: Vec<PathBuf>,
    ) -> Result<StoredImage, ImageError> {
        layers.reverse();
        let mount_point = self.store.layers.partial().join("empty");
        std::fs::create_dir_all(&mount_point).map_err(|source| self.disk_error(source))?;
        self.store_spin(Job::SpinImage { layers, mount_point }, process).await
    }
}
