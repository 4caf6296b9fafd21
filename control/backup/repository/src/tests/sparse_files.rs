//! Backups of files with holes.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;

use rustic_core::{CheckOptions, ConfigOptions, Credentials, KeyOptions};

use super::*;

const MIB: u64 = 1 << 20;
const TIB: u64 = 1 << 40;

/// The size of a file, and its bytes that are not zero.
type Content = (u64, BTreeMap<u64, u8>);

fn write_sparse(fixture: &Fixture, name: &str, size: u64, offsets: &[u64]) -> (String, Content) {
    fixture.write(name, "");
    let file = fs::File::options().write(true).open(fixture.volume.join(name)).unwrap();
    let bytes: BTreeMap<u64, u8> = offsets.iter().copied().zip(1..=u8::MAX).collect();
    for (offset, byte) in &bytes {
        file.write_all_at(&[*byte], *offset).unwrap();
    }
    file.set_len(size).unwrap();
    (name.to_owned(), (size, bytes))
}

fn newest_content(repository: &mut Repository) -> BTreeMap<String, Content> {
    let mut files: Vec<(String, Content)> = Vec::new();
    for item in newest_items(repository).unwrap() {
        match (item, files.last_mut()) {
            (Item::Entry(entry), _) if entry.kind == Kind::File => {
                files.push((entry.path().display().to_string(), Content::default()));
            }
            (Item::Hole(length), Some((_, (size, _)))) => *size += length,
            (Item::Data(data), Some((_, (size, bytes)))) => {
                let blocks = (*size..).step_by(4096).zip(data.chunks(4096)).filter(|(_, block)| **block != [0; 4096]);
                let all = blocks.flat_map(|(offset, block)| (offset..).zip(block.iter().copied()));
                bytes.extend(all.filter(|(_, byte)| *byte != 0));
                *size += data.len() as u64;
            }
            _ => {}
        }
    }
    files.into_iter().collect()
}

/// Saves sparse files in a live pass, in a captured pass and unchanged, and reads them back.
fn check_round_trip(fixture: &Fixture, largest: u64) {
    let mut repository = fixture.repository();
    let offsets = [0, 3 * MIB - 1, 3 * MIB, 5 * MIB + 4096, 30 * MIB + 77, largest / 2 + 5];
    let mut expected = BTreeMap::from([
        write_sparse(fixture, "a/b/disk.img", largest, &offsets),
        write_sparse(fixture, "a/empty", 17 * MIB + 1, &[]),
        write_sparse(fixture, "a.small", 10, &[3]),
    ]);

    let change = || expected.extend([write_sparse(fixture, "late", 20 * MIB, &[20 * MIB - 1])]);
    fixture.back_up(&mut repository, change).unwrap();
    assert_eq!(newest_content(&mut repository), expected);
    assert_eq!(repository.backups()[0].volumes[0].1, expected.values().map(|(size, _)| size).sum::<u64>());

    assert_eq!(fixture.back_up(&mut repository, || ()).unwrap(), 20 * MIB, "only the captured file is read again");
    assert_eq!(repository.snapshots.len(), 4, "no partial snapshot is left");
    assert_eq!(newest_content(&mut repository), expected);

    repository.open.check(CheckOptions::default().read_data(true)).unwrap().is_ok().unwrap();
    assert!(fixture.storage().list("data").unwrap().iter().map(|(_, size)| size).sum::<u64>() < MIB);
}

#[test]
fn holes_are_stored_and_restored_without_reading_them() {
    check_round_trip(&Fixture::new(), TIB / 8);
}

#[test]
fn holes_are_stored_in_a_repository_with_the_chunker_of_restic() {
    let fixture = Fixture::new();
    let backend = Arc::new(crate::backend::Backend::new(fixture.storage().into()));
    backend.lease.extend_to(jiff::Timestamp::MAX);
    let new = crate::repository::unopened(&backend).unwrap();
    new.init(&Credentials::password(PASSPHRASE), &KeyOptions::default(), &ConfigOptions::default()).unwrap();

    check_round_trip(&fixture, 1024 * MIB);
}

#[test]
fn a_volume_that_exceeds_the_limit_with_its_holes_is_refused() {
    let fixture = Fixture::new();
    for name in ["a", "b"] {
        write_sparse(&fixture, name, 9 * TIB, &[]);
    }

    let error = fixture.back_up(&mut fixture.repository(), || ()).unwrap_err().to_string();
    assert_eq!(error, "the volume has more than 16 TiB in its files, including the holes of sparse files");
}
