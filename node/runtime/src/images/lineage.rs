//! The images that each local image was created from, so that a new name does not make a private image public.

use std::collections::BTreeSet;

use runtime_contract::ImageLineage;

use super::local::{Origin, is_unnamed};
use super::names;
use super::store::{ImageStore, Index, StoredImage};

/// The part of an image that is another image, from the smallest to the largest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Overlap {
    /// Its Wasm binaries.
    Binaries,
    /// This number of its lowest layers.
    Layers(usize),
    /// All of it.
    Manifest,
}

impl Overlap {
    /// Returns `None` unless `image` contains `base`.
    fn of(image: &StoredImage, base: &StoredImage) -> Option<Self> {
        let (layers, binaries) = (base.content.layers(), base.content.binaries());
        if names::digest(&image.image.id) == names::digest(&base.image.id) {
            Some(Self::Manifest)
        } else if !layers.is_empty() && image.content.layers().starts_with(layers) {
            Some(Self::Layers(layers.len()))
        } else {
            (!binaries.is_empty() && image.content.binaries() == binaries).then_some(Self::Binaries)
        }
    }
}

impl Index {
    /// Records the lineage of an image that is about to be added, and forgets that of images that are gone.
    pub(super) fn set_lineage(&mut self, image: &StoredImage, origin: Origin) {
        self.lineage.retain(|id, _| self.images.contains_key(id));

        let id = &image.image.id;
        let is_new = !self.images.contains_key(id);
        let lineage = match origin {
            Origin::Registry => None,
            Origin::DockerLogin if is_new => Some(ImageLineage::DockerOnly),
            Origin::Local if is_new => self.derive(image),
            // By tagging an image, a user shares what their own login has pulled.
            Origin::Local if self.lineage.get(id) == Some(&ImageLineage::DockerOnly) => None,
            Origin::DockerLogin | Origin::Local => return,
        };

        self.lineage.remove(id);
        self.lineage.extend(lineage.map(|lineage| (id.clone(), lineage)));
    }

    /// Returns the lineage of a new local image, if it contains another image.
    fn derive(&self, image: &StoredImage) -> Option<ImageLineage> {
        // An unnamed image without a lineage may be a private one that an earlier release kept for a container.
        let candidates = self.images.iter().filter(|(id, _)| !is_unnamed(id) || self.lineage.contains_key(*id));
        let bases: Vec<_> = candidates.filter_map(|(id, base)| Some((Overlap::of(image, base)?, id))).collect();

        // Only the closest bases count, because a private image is usually built on a public one.
        let closest = bases.iter().map(|(overlap, _)| *overlap).max()?;
        let bases = bases.into_iter().filter(|(overlap, _)| *overlap == closest);
        let sources = bases.flat_map(|(_, id)| match self.lineage.get(id) {
            Some(ImageLineage::DerivedFrom(sources)) => sources.clone(),
            _ => vec![id.clone()],
        });
        Some(ImageLineage::DerivedFrom(sources.collect::<BTreeSet<_>>().into_iter().collect()))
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
