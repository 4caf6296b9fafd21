//! Image references, manifests and archives.

use registry_client::archive::Archive;
use registry_client::manifest::{Document, ImageConfig, PlatformPreference};
use registry_client::{BlobStore, Reference};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A reference survives a round trip through its full form, and can be pinned to a digest.
pub(crate) fn reference(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let Ok(reference) = text.parse::<Reference>() else { return };
    let full = reference.to_string();
    let parsed: Reference = full.parse().unwrap_or_else(|error| panic!("{text:?} is {full:?}: {error}"));
    assert_eq!(parsed, reference, "{text:?} is {full:?}");
    assert!(reference.tag().is_some() || reference.digest().is_some(), "{text:?}");
    let pinned = reference.pinned(&registry_client::Digest::of(data));
    assert_eq!(pinned.to_string().parse::<Reference>().unwrap().digest(), pinned.digest());
    assert!(!reference.is_loopback() || !reference.registry().is_empty());
}

/// Manifests, indexes and image configurations survive a round trip.
pub(crate) fn manifest(data: &[u8]) {
    match Document::parse(data) {
        Ok(Document::Index(index)) => {
            if let Some(chosen) = index.choose(PlatformPreference::default()) {
                assert!(index.manifests.contains(chosen));
            }
            check_round_trip(&index);
        }
        Ok(Document::Manifest(manifest)) => check_round_trip(&*manifest),
        Err(_) => {}
    }
    if let Ok(config) = serde_json::from_slice::<ImageConfig>(data) {
        check_round_trip(&config);
    }
}

/// Images that are imported from an archive have all their blobs, and no temporary file is left.
pub(crate) fn archive(data: &[u8]) {
    let folder = tempfile::tempdir().unwrap();
    let blobs = BlobStore::open(&folder.path().join("blobs")).unwrap();
    let scratch = folder.path().join("scratch");
    let reference: Reference = "fuzz:1".parse().unwrap();
    if let Ok(mut archive) = Archive::read(data, &blobs, &scratch) {
        for image in archive.images.clone() {
            if let Ok(pulled) = archive.import(&image, &reference, PlatformPreference::default()) {
                assert!(blobs.has(&pulled.digest) && blobs.has(&pulled.manifest.config.digest));
                assert!(pulled.manifest.layers.iter().all(|layer| blobs.has(&layer.digest)));
            }
        }
    }
    assert_eq!(std::fs::read_dir(&scratch).map_or(0, Iterator::count), 0);
}

fn check_round_trip<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: &T) {
    let text = serde_json::to_vec(value).unwrap();
    assert_eq!(&serde_json::from_slice::<T>(&text).unwrap(), value);
}
