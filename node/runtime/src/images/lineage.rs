//! The images that each local image is a copy of, so that a new name does not make a private image public.

use std::collections::BTreeSet;

use runtime_contract::ImageLineage;
use std_ext::CollectBTree;

use super::local::{Origin, is_unnamed};
use super::names;
use super::store::{ImageStore, Index, StoredImage};

impl Index {
    /// Records the lineage of an image that is about to be added, and forgets that of images that are gone.
    pub(super) fn set_lineage(&mut self, image: &StoredImage, origin: Origin) {
        self.lineage.retain(|id, _| self.images.contains_key(id));

        let id = &image.image.id;
        let is_new = !self.images.contains_key(id);
        let lineage = match origin {
            Origin::Registry => None,
            Origin::ServiceLogin if is_new => Some(ImageLineage::DockerOnly),
            Origin::Local if is_new => self.derive(image),
            // By tagging an image, a user shares what their own login has pulled.
            Origin::Local if self.lineage.get(id) == Some(&ImageLineage::DockerOnly) => None,
            Origin::ServiceLogin | Origin::Local => return,
        };

        self.lineage.remove(id);
        self.lineage.extend(lineage.map(|lineage| (id.clone(), lineage)));
    }

    /// Returns the lineage of a new local image, if another image has the same manifest.
    fn derive(&self, image: &StoredImage) -> Option<ImageLineage> {
        // An unnamed image without a lineage may be a private one that release 0.1.2 kept for a container.
        let candidates = self.images.iter().filter(|(id, _)| !is_unnamed(id) || self.lineage.contains_key(*id));
        let digest = names::digest(&image.image.id);
        let originals = candidates.filter(|(id, _)| names::digest(id) == digest);

        let sources = originals.flat_map(|(id, _)| match self.lineage.get(id) {
            Some(ImageLineage::CopyOf(sources)) => sources.clone(),
            _ => vec![id.clone()],
        });
        let sources: BTreeSet<String> = sources.collect_btree();
        (!sources.is_empty()).then(|| ImageLineage::CopyOf(sources.into_iter().collect()))
    }
}

impl ImageStore {
    /// Returns how the image with this id came to the node.
    pub fn lineage(&self, id: &str) -> ImageLineage {
        if is_unnamed(id) {
            return ImageLineage::DockerOnly;
        }
        self.with_index(|index| index.lineage.get(id).cloned().unwrap_or_default())
    }
}
