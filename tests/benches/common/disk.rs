//! Time of a small durable write to the disk, which is the lower bound for every acknowledged write.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;

/// Size of a write.
const BLOCK: usize = 4096;

/// Appends `count` blocks to a temporary file, each followed by fdatasync, and returns their times.
pub(crate) fn measure_syncs(folder: &Path, count: usize) -> anyhow::Result<Vec<Duration>> {
    let path = folder.join("bench-syncs");
    let mut file = File::create_new(&path).with_context(|| format!("cannot create {}", path.display()))?;
    let mut times = Vec::with_capacity(count);
    for _ in 0..count {
        let started = Instant::now();
        file.write_all(&[0x5a; BLOCK])?;
        file.sync_data()?;
        times.push(started.elapsed());
    }
    std::fs::remove_file(path)?;
    Ok(times)
}
