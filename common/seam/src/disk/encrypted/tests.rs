//! An encrypted file behaves like any other file, and is unreadable without its key.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::disk::Disk;
use crate::keys::FileKeyError;
use crate::sim::Simulation;

const FILE: &str = "/d/f";
const SECRET: &[u8] = b"a secret that the disk must not contain";

/// One key per byte, the newest first.
fn keys(bytes: &[u8]) -> EncryptionKeys {
    let lines: Vec<String> = bytes.iter().map(|byte| STANDARD.encode([*byte; 32])).collect();
    EncryptionKeys::parse(&lines.join("\n")).unwrap()
}

fn disk(world: &Simulation, keys: EncryptionKeys) -> Disk {
    world.seam().disk().with_keys(keys, world.seam().random().clone())
}

/// Whether the disk contains the secret in plain text.
fn contains_secret(world: &Simulation) -> bool {
    let raw = world.seam().disk().read(Path::new(FILE)).unwrap();
    raw.windows(SECRET.len()).any(|part| part == SECRET)
}

#[test]
fn writes_at_any_offset_are_read_back() {
    let world = Simulation::new(1);
    let random = Random::seeded(7);
    let file = disk(&world, keys(&[1])).open(Path::new(FILE)).unwrap();
    let mut model: Vec<u8> = Vec::new();
    let below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
    for _ in 0..300 {
        // Half of the writes are whole sectors.
        let unit = if below(2) == 0 { SECTOR } else { 1 };
        let offset = below(9_000) / unit * unit;
        let mut data = vec![0; (1 + below(2_000)).next_multiple_of(unit)];
        random.fill(&mut data);
        file.write_at(offset as u64, &data).unwrap();
        let end = (offset + data.len()).next_multiple_of(SECTOR);
        model.resize(model.len().max(end), 0);
        model[offset..offset + data.len()].copy_from_slice(&data);
        assert_eq!(file.len().unwrap(), model.len() as u64);
        let start = below(model.len());
        let mut read = vec![0; below(model.len() - start)];
        file.read_at(start as u64, &mut read).unwrap();
        assert!(read == model[start..start + read.len()], "{start}, {}", read.len());
    }
    file.set_len(1 << 20).unwrap();
    let mut end = [1; 700];
    file.read_at((1 << 20) - 700, &mut end).unwrap();
    assert_eq!(end, [0; 700]);
    assert!(file.read_at((1 << 20) - 1, &mut end).is_err());
    assert!(file.set_len(700).is_err());
}

#[test]
fn an_encrypted_file_is_unreadable_without_its_key() {
    let world = Simulation::new(1);
    let path = Path::new(FILE);
    disk(&world, EncryptionKeys::none()).write_durably(path, SECRET).unwrap();
    assert!(contains_secret(&world), "an unencrypted file contains it");
    disk(&world, keys(&[1])).write_durably(path, SECRET).unwrap();
    assert!(!contains_secret(&world));
    assert!(disk(&world, keys(&[2, 1])).read(path).unwrap().starts_with(SECRET));
    for wrong_keys in [keys(&[2]), EncryptionKeys::none()] {
        let error = disk(&world, wrong_keys).read(path).unwrap_err();
        assert!(error.get_ref().is_some_and(|error| error.is::<FileKeyError>()), "{error}");
    }
}

#[test]
fn reading_the_length_does_not_initialize_the_file() {
    let world = Simulation::new(1);
    let path = Path::new(FILE);
    world.seam().disk().open(path).unwrap();
    let disk = disk(&world, keys(&[1]));
    assert_eq!((disk.length(path).unwrap(), world.seam().disk().read(path).unwrap().len()), (0, 0));
    disk.open(path).unwrap().write_at(0, SECRET).unwrap();
    assert_eq!(disk.length(path).unwrap(), HEADER_SIZE + SECTOR as u64);
    assert!(disk.length(Path::new("/d/none")).is_err());
}

/// Re-encrypts the file while the power fails after `cut` changes; returns whether it failed.
fn reencrypt_with_power_cut(
    seed: u64,
    cut: u64,
    old: &EncryptionKeys,
    new: &EncryptionKeys,
    remaining: &EncryptionKeys,
) -> bool {
    let world = Simulation::new(seed);
    let path = Path::new(FILE);
    disk(&world, old.clone()).write_durably(path, &SECRET.repeat(200)).unwrap();
    let with_both = disk(&world, new.clone());
    world.disk().cut_after(cut);
    let cut = with_both.reencrypt(path).is_err();
    world.disk().power_cycle();
    with_both.reencrypt(path).unwrap();
    assert!(!with_both.reencrypt(path).unwrap(), "it is encrypted with the newest key");
    assert!(with_both.read(path).unwrap().starts_with(&SECRET.repeat(200)));
    assert!(disk(&world, remaining.clone()).read(path).is_ok(), "the old key is no longer needed");
    assert_eq!(contains_secret(&world), !remaining.encrypts_new_files());
    cut
}

#[test]
fn a_reencrypted_file_survives_power_cuts_and_needs_only_the_new_key() {
    let identity = EncryptionKeys::parse(&format!("identity\n{}", STANDARD.encode([1; 32]))).unwrap();
    let changes = [
        (EncryptionKeys::none(), keys(&[1]), keys(&[1])),
        (keys(&[1]), keys(&[2, 1]), keys(&[2])),
        (keys(&[1]), identity, EncryptionKeys::none()),
    ];
    for (old, new, remaining) in &changes {
        let cuts = (0..12).filter(|cut| reencrypt_with_power_cut(*cut, *cut, old, new, remaining)).count();
        assert!(cuts > 3, "the power failed only {cuts} times");
    }
}

#[test]
fn a_torn_write_leaves_each_sector_old_or_new() {
    let mut torn = 0;
    for seed in 0..30 {
        let world = Simulation::new(seed);
        let disk = disk(&world, keys(&[1]));
        disk.write_durably(Path::new(FILE), &[1; 4 * SECTOR]).unwrap();
        // From the middle of one sector to the middle of another.
        disk.open(Path::new(FILE)).unwrap().write_at(100, &[2; 3 * SECTOR]).unwrap();
        world.disk().power_cycle();
        let after = disk.read(Path::new(FILE)).unwrap();
        let new: Vec<bool> = after.chunks(SECTOR).map(|sector| sector[200] == 2).collect();
        for (nth, sector) in after.chunks(SECTOR).enumerate() {
            let written = if nth == 0 {
                100..SECTOR
            } else if nth == 3 {
                0..100
            } else {
                0..SECTOR
            };
            let is_new = sector[written.start] == 2;
            let fits = |(at, byte): (usize, &u8)| *byte == if is_new && written.contains(&at) { 2 } else { 1 };
            assert!(sector.iter().enumerate().all(fits), "seed {seed}, sector {nth}");
        }
        torn += u32::from(new[..3].contains(&true) && new[..3].contains(&false));
    }
    assert!(torn > 5, "{torn}");
}
