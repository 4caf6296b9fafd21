//! Mount points for volumes inside a ConfigMap, Secret, downward API or projected volume.
//!
//! Such a volume is always read-only in a container, so the runtime cannot create a mount point in it.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use runtime_contract::Mount;
use std_ext::CollectBTree;

use crate::source::VolumeSource;
use crate::sub_path::{self, IfMissing};
use crate::{MountRequest, VolumeError, VolumeSetup};

/// Creates the directories on which a container's nested volumes are mounted. `mounts` has one mount for each request.
/// As in Kubernetes, a single file gets no mount point.
pub(super) fn create_nested(
    setups: &[VolumeSetup],
    requests: &[MountRequest],
    mounts: &[Mount],
) -> Result<(), VolumeError> {
    let absolute = |mount: &Mount| Path::new("/").join(&mount.container);
    let by_path: BTreeMap<PathBuf, _> = mounts.iter().map(absolute).zip(requests.iter().zip(mounts)).collect_btree();
    let is_projected = |name: &str| {
        setups.iter().any(|setup| setup.name == name && matches!(setup.source, VolumeSource::Files { .. }))
    };

    // In this order, each path directly precedes all paths below it.
    let mut enclosing: Vec<(&Path, &str, &Path)> = Vec::new();
    for (path, (request, mount)) in &by_path {
        while enclosing.pop_if(|(outer, ..)| !path.starts_with(outer)).is_some() {}

        if let Some((outer, volume, root)) = enclosing.last()
            && let Ok(below) = path.strip_prefix(outer)
            && !below.components().any(|component| component == Component::ParentDir)
            && is_projected(volume)
            && mount.host.is_dir()
        {
            let attempt = || format!("create the mount point {}", path.display());
            sub_path::open_below(root, below, IfMissing::Create)
                .map_err(|cause| VolumeError::node(volume, attempt(), cause))?;
        }
        enclosing.push((path, &request.volume, &mount.host));
    }
    Ok(())
}
