//! Layers of images.

use registry_client::unpack::{ExtractOptions, LowerLayers, extract, unpack};

/// Unpacking any archive ends, and writes only below its directory.
pub(crate) fn layer(data: &[u8]) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    std::fs::create_dir(&root).unwrap();
    let unpacked = unpack(data, data.len() as u64, &root, Some(LowerLayers::open(&[]).unwrap()));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "something was written beside the layer");
    if let Ok(Some(unpacked)) = unpacked {
        assert!(unpacked.devices_skipped <= unpacked.entries);
    }
}

/// Copying any archive into a container ends, and writes only below its root.
pub(crate) fn copied_archive(data: &[u8]) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    std::fs::create_dir(&root).unwrap();
    let options = ExtractOptions { owner: None, keeps_directories: true };
    drop(extract(std::fs::File::open(&root).unwrap(), "/".as_ref(), data, options));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "something was written beside the root");
}
