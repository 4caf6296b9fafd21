//! The data directory of an ephemeral cluster, which always starts empty.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use seam::Seam;

/// Returns an unused path. Process IDs repeat in containers, where a killed cluster can leave its directory on a volume.
pub(super) fn choose() -> PathBuf {
    let parent = std::env::temp_dir();
    let name = format!("bireme-{}", std::process::id());

    // The directories of further nodes begin with the same name.
    let further_node = format!("{name}-");
    let mut names = fs::read_dir(&parent).into_iter().flatten().flatten().map(|entry| entry.file_name());
    if names.any(|taken| taken == *name || taken.to_string_lossy().starts_with(&further_node)) {
        let (suffix, ..) = Seam::real().uuid().as_fields();
        return parent.join(format!("{name}.{suffix:08x}"));
    }
    parent.join(name)
}

/// Creates the directory. It must not exist, because the cluster would adopt its contents and delete them at the end.
pub(super) fn create(path: &Path) -> anyhow::Result<()> {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::create_dir(path));
    created.with_context(|| {
        format!("cannot create the data directory {}: set TMPDIR to another directory", path.display())
    })
}
