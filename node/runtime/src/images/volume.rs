//! Image volumes.

use runtime_contract::ImageFiles;

use super::store::{ImageContent, ImageStore};

impl ImageStore {
    /// Returns the files of an image, by its id or a reference; `None` if it is not here.
    pub fn files(&self, image: &str) -> Option<ImageFiles> {
        let stored = self.get(image)?;
        Some(match &stored.content {
            ImageContent::Linux { layers } => ImageFiles::Layers(self.layer_paths(layers)),
            ImageContent::Wasm { layers: Some(layers), .. } if !layers.is_empty() => {
                ImageFiles::Layers(self.layer_paths(layers))
            }
            ImageContent::Spin { files: Some(files), .. } => ImageFiles::Layers(vec![self.layers.path(files)]),
            ImageContent::Spin { binaries, .. } => {
                ImageFiles::File { name: file_name(&stored.image.id), path: self.blobs.path(binaries.first()?) }
            }
            ImageContent::Wasm { digest, .. } => {
                ImageFiles::File { name: file_name(&stored.image.id), path: self.blobs.path(digest) }
            }
        })
    }
}

/// Name of an artifact's only file: its repository's last component.
fn file_name(id: &str) -> String {
    let repository = id.split('@').next().unwrap_or_default();
    format!("{}.wasm", repository.rsplit('/').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_artifact_file_is_named_after_its_repository() {
        assert_eq!(super::file_name("registry.example.com:5000/plugins/filter@sha256:00"), "filter.wasm");
    }
}
