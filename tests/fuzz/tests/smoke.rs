//! Runs every fuzz target on its seeds and on variations of them.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests assert")]

use std::path::Path;

use fuzz::{TARGETS, Target, Variations};

/// A target that compiles each input gets this share of the variations. It has a seeded test of its own.
const COMPILING_TARGET: (&str, usize) = ("rewinding", 50);

#[test]
fn every_target_passes_on_its_seeds_and_variations() {
    check_all_targets(500);
}

/// The longer run, which `cargo xtask test-extended` selects.
mod extended {
    #[test]
    fn every_target_passes_on_thousands_of_variations() {
        super::check_all_targets(3_000);
    }
}

fn check_all_targets(variations: usize) {
    // Side by side, because some targets mostly wait for the disk.
    let failures: Vec<String> = std::thread::scope(|threads| {
        let runs: Vec<_> =
            TARGETS.iter().map(|target| threads.spawn(move || find_failure(target, variations))).collect();
        runs.into_iter().filter_map(|run| run.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Returns the first input for which a target fails.
fn find_failure(target: &Target, variations: usize) -> Option<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds").join(target.name);
    let entries = std::fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let seeds: Vec<Vec<u8>> = files.iter().map(|file| std::fs::read(file).unwrap()).collect();
    assert!(!seeds.is_empty(), "{} has no seed", target.name);
    let variations = if target.name == COMPILING_TARGET.0 { variations / COMPILING_TARGET.1 } else { variations };
    let mut inputs = seeds.iter().cloned().chain(Variations::of(&seeds).take(variations));
    let failing = inputs.find(|input| std::panic::catch_unwind(|| (target.run)(input)).is_err())?;
    Some(format!("{}: {}", target.name, failing.escape_ascii()))
}
