//! The free disk space that the clusters of the tests need.

use std::path::Path;
use std::process::Command;

use anyhow::Context;

use crate::process;

const GIB: u64 = 1 << 30;
/// A node's default eviction threshold is a tenth of its disk, but at most this much.
const MAX_EVICTION_THRESHOLD: u64 = 10 * GIB;
/// Space for the files of the tests that run at the same time.
const TEST_FILES: u64 = 3 * GIB;

/// The size of a file system and its free space, in bytes.
#[derive(Clone, Copy, Debug)]
struct DiskSpace {
    capacity: u64,
    available: u64,
}

impl DiskSpace {
    fn of(directory: &Path) -> Option<Self> {
        let output = process::output(Command::new("stat").args(["--file-system", "--format=%S %b %a"]).arg(directory))?;
        let numbers = output.split(' ').map(|word| word.parse().ok()).collect::<Option<Vec<u64>>>()?;
        let [block_size, blocks, available] = numbers[..] else { return None };
        Some(Self { capacity: blocks * block_size, available: available * block_size })
    }

    fn check(self, directory: &Path) -> anyhow::Result<()> {
        let needed = (self.capacity / 10).min(MAX_EVICTION_THRESHOLD) + TEST_FILES;
        anyhow::ensure!(
            self.available >= needed,
            "{} has {} GiB free, but the tests need {} GiB, or their nodes report DiskPressure and start no pods: \
             free some space, or set TMPDIR to a directory on another disk",
            directory.display(),
            self.available / GIB,
            needed.div_ceil(GIB),
        );
        Ok(())
    }
}

/// Fails if the temporary directory is too full. Otherwise each test that starts a pod would wait until its time limit.
pub(super) fn check() -> anyhow::Result<()> {
    let directory = std::env::temp_dir();
    let space = DiskSpace::of(&directory);
    space
        .with_context(|| format!("cannot read the free space of {} with `stat`", directory.display()))?
        .check(&directory)
}

#[test]
fn a_disk_near_the_eviction_threshold_is_refused() {
    let check = |capacity, available| {
        DiskSpace { capacity: capacity * GIB, available: available * GIB }.check(Path::new("/tmp"))
    };
    let error = check(250, 8).unwrap_err().to_string();
    assert!(error.starts_with("/tmp has 8 GiB free, but the tests need 13 GiB"), "{error}");
    assert!(check(250, 13).is_ok() && check(20, 8).is_ok());

    let root = DiskSpace::of(Path::new("/")).unwrap();
    assert!(root.available <= root.capacity && root.capacity > 0, "{root:?}");
}
