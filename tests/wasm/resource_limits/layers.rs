//! Images whose layers unpack to enormous sizes. Layers that write outside their directory are in `tests/pods/failures.rs`, and
//! invalid archives in the unit tests of unpacking.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::{Fixture, fixture};
use crate::support::objects::field;
use crate::support::tarball::{Entry, image_of_compressed};
use crate::support::wait::{self, LIMIT};

/// Zeros in each member of a gzip file.
const MEMBER: usize = 16 << 20;

/// Compresses `bytes` zeros to about a thousandth.
fn zeros(bytes: usize) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
    gzip.write_all(&vec![0; MEMBER]).unwrap();
    gzip.finish().unwrap().repeat(bytes / MEMBER)
}

/// Checks that a pod with such a layer reports `words`, that no files are left, and that its neighbour is healthy.
#[track_caller]
fn check(fixture: &Fixture, name: &str, layer: &[u8], words: &str) {
    let image = fixture.images.publish(name, &image_of_compressed(&fixture.images.blobs, layer));
    fixture.create(name, &image, "", &[]);
    let path = ".status.containerStatuses[0].state.waiting.message";
    let mut message = String::new();
    let found = wait::poll(LIMIT, || {
        message = field(&fixture.kubectl(), &format!("pod/{name}"), path);
        message.contains(words).then_some(())
    });
    assert!(found.is_some(), "{words:?} is not in the status: {message}\n{}", fixture.cluster.logs());
    fixture.check_health();
    fixture.delete(name);
    let partial = fixture.cluster.data().join("node/runtime/images/layers/partial");
    let is_clean = || (std::fs::read_dir(&partial).unwrap().count() == 0).then_some(());
    assert!(wait::poll(LIMIT, is_clean).is_some(), "a partly unpacked layer is left");
}

#[test]
fn layers_that_unpack_to_enormous_sizes_are_refused() {
    let fixture = fixture();
    check(&fixture, "layer-bomb", &zeros((1 << 30) + MEMBER), "implausible for a layer of its size");
    // A long name of GNU tar, which is read into memory.
    let mut endless = GzEncoder::new(Vec::new(), Compression::best());
    endless.write_all(&Entry::long_name(1 << 30)).unwrap();
    let endless = [endless.finish().unwrap(), zeros(1 << 30)].concat();
    check(&fixture, "long-name", &endless, "cannot unpack layer");
}
