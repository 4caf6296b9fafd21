//! References of images: resolving, adding and removing them.

use std::collections::BTreeSet;
use std::sync::Arc;

use registry_client::{Digest, Reference};
use runtime_contract::{NamedImage, SandboxKind};
use std_ext::CollectBTree;

use super::local::Origin;
use super::store::{ImageStore, Index, StoreError, StoredImage, key};

/// Shortest prefix of a digest that identifies an image.
const SHORT_DIGEST: usize = 6;

/// Images that a name given by a user stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResolvedName {
    /// One reference, for all kinds of sandbox that it was pulled for.
    Name(String),
    /// Images, by their ids.
    Images(Vec<String>),
}

impl ImageStore {
    /// Lists every reference of every image, sorted.
    pub fn names(&self) -> Vec<NamedImage> {
        self.with_index(|index| {
            let named = index.references.iter().filter_map(|(key, id)| {
                let (reference, forced) = match key.strip_suffix(super::store::WASM_KEY_SUFFIX) {
                    Some(reference) => (reference, Some(SandboxKind::Wasm)),
                    None => (key.as_str(), None),
                };
                let image = index.images.get(id)?.image.clone();
                Some(NamedImage { reference: reference.to_owned(), forced, image })
            });
            named.collect()
        })
    }

    /// Resolves a reference, an image id, a digest, or a prefix of a digest.
    pub fn resolve_name(&self, name_or_digest: &str) -> Option<ResolvedName> {
        self.with_index(|index| {
            // A digest also reads as a tag of the repository `sha256`, which must not hide the image.
            if let (Ok(reference), Err(_)) = (name_or_digest.parse::<Reference>(), name_or_digest.parse::<Digest>()) {
                let name = reference.to_string();
                if index.references.contains_key(&name) || index.references.contains_key(&key(&reference, WASM)) {
                    return Some(ResolvedName::Name(name));
                }
                let id = index.id_for(&name).or_else(|| index.id_for(&key(&reference, WASM))).unwrap_or(&name);
                if index.images.contains_key(id) {
                    return Some(ResolvedName::Images(vec![id.clone()]));
                }
            }
            let hex = name_or_digest.strip_prefix("sha256:").unwrap_or(name_or_digest);
            if hex.len() < SHORT_DIGEST || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                return None;
            }
            let matches = |id: &&String| digest(id).is_some_and(|digest| digest.hex().starts_with(hex));
            let ids: Vec<String> = index.images.keys().filter(matches).cloned().collect();
            // A prefix of several digests is ambiguous.
            let digests: BTreeSet<_> = ids.iter().filter_map(|id| digest(id)).collect_btree();
            (digests.len() == 1).then_some(ResolvedName::Images(ids))
        })
    }

    /// Returns the image with this name.
    pub fn find_by_name(&self, name_or_digest: &str) -> Option<Arc<StoredImage>> {
        match self.resolve_name(name_or_digest)? {
            ResolvedName::Name(name) => self.get(&name).or_else(|| self.get_for_kind(&name, WASM)),
            ResolvedName::Images(ids) => self.get(ids.first()?),
        }
    }

    /// Whether a name is a reference of an image, rather than a digest.
    pub(super) fn is_reference(&self, name: &str) -> bool {
        matches!(self.resolve_name(name), Some(ResolvedName::Name(_)))
    }

    /// Adds a reference to an image.
    pub fn tag(&self, image: &StoredImage, new: &Reference) -> Result<Arc<StoredImage>, StoreError> {
        let mut image = image.clone();
        if let Some(digest) = digest(&image.image.id) {
            image.image.id = format!("{}/{}@{digest}", new.registry(), new.repository());
        }
        image.image.reference = new.to_string();
        self.record(new, None, image, Origin::Local, None)
    }

    /// Returns the images that have no other reference.
    pub fn images_named_only(&self, name: &str) -> Vec<String> {
        self.with_index(|index| {
            let (named, others): (Vec<_>, Vec<_>) =
                index.references.iter().partition(|(key, _)| key_matches(key, name));
            let others: BTreeSet<&String> = others.into_iter().map(|(_, id)| id).collect_btree();
            named.into_iter().map(|(_, id)| id).filter(|id| !others.contains(id)).cloned().collect()
        })
    }

    /// Removes a reference, and images with all their references. Returns the removed references.
    pub fn remove_names(&self, name: Option<&str>, images: &[String]) -> Result<Vec<String>, StoreError> {
        self.update_index(|index: &mut Index| {
            let is_removed =
                |key: &str, id: &String| name.is_some_and(|name| key_matches(key, name)) || images.contains(id);
            let removed =
                index.references.iter().filter(|(key, id)| is_removed(key, id)).map(|(key, _)| key.clone()).collect();
            index.references.retain(|key, id| !is_removed(key, id));
            index.images.retain(|id, _| !images.contains(id));
            removed
        })
    }
}

const WASM: Option<SandboxKind> = Some(SandboxKind::Wasm);

fn key_matches(key: &str, name: &str) -> bool {
    key.strip_suffix(super::store::WASM_KEY_SUFFIX).unwrap_or(key) == name
}

/// Returns the manifest's digest, which is a part of an image's id.
pub(super) fn digest(id: &str) -> Option<Digest> {
    id.rsplit_once('@')?.1.parse().ok()
}
