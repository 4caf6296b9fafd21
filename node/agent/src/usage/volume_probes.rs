//! Measures file systems that can hang, such as those of a lost NFS server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use seam::Seam;
use std_ext::CollectBTree;
use tokio::sync::oneshot;
use volumes::FsStats;

/// Time that the file systems have to respond.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of threads that wait for a file system.
const THREADS_MAX: usize = 1024;

/// A blocking measurement of the file system at a path.
type Probe = fn(&Path) -> Option<FsStats>;

/// The threads that measure volumes, at most one for each path. A blocked call cannot be cancelled, so they are not from
/// the async runtime's pool, which pods need and a shutdown waits for.
#[derive(Debug, Default)]
pub(super) struct VolumeProbes(Mutex<BTreeMap<PathBuf, JoinHandle<()>>>);

impl VolumeProbes {
    /// Measures all paths at once, and returns the results that arrive in time.
    pub(super) async fn measure(
        &self,
        seam: &Seam,
        paths: BTreeSet<PathBuf>,
        probe: Probe,
    ) -> BTreeMap<PathBuf, FsStats> {
        let results = self.start(paths, probe).into_iter().map(|(path, result)| async move {
            let Ok(stats) = seam.timeout(TIMEOUT, result).await else {
                tracing::warn!(path = %path.display(), "a volume does not respond; it has no metrics until it does");
                return None;
            };
            Some((path, stats.ok()??))
        });
        join_all(results).await.into_iter().flatten().collect_btree()
    }

    fn start(&self, paths: BTreeSet<PathBuf>, probe: Probe) -> Vec<(PathBuf, oneshot::Receiver<Option<FsStats>>)> {
        let mut threads = self.0.lock();
        threads.retain(|_, thread| !thread.is_finished());

        let mut started = Vec::new();
        for path in paths {
            if threads.contains_key(&path) || threads.len() >= THREADS_MAX {
                continue;
            }

            let (sender, receiver) = oneshot::channel();
            let probed = path.clone();
            // Nobody receives a result that comes after the timeout.
            match thread::Builder::new().spawn(move || sender.send(probe(&probed)).unwrap_or_default()) {
                Ok(thread) => {
                    threads.insert(path.clone(), thread);
                    started.push((path, receiver));
                }
                Err(error) => tracing::warn!(%error, path = %path.display(), "cannot start to measure a volume"),
            }
        }
        started
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[tokio::test]
    async fn only_a_hung_volume_lacks_metrics_and_only_until_it_responds() {
        static SERVER_RETURNS: Barrier = Barrier::new(2);
        fn responds(_: &Path) -> Option<FsStats> {
            Some(FsStats { capacity: 2, available: 1, used: 1, inodes: (2, 1) })
        }
        fn hangs(path: &Path) -> Option<FsStats> {
            SERVER_RETURNS.wait();
            responds(path)
        }
        let (seam, probes) = (Seam::real(), VolumeProbes::default());
        let wait_for = async |path: &str| loop {
            let measured = probes.measure(&seam, ["nfs".into(), "disk".into()].into(), responds).await;
            if measured.contains_key(Path::new(path)) {
                break measured.len();
            }
        };

        assert!(probes.measure(&seam, ["nfs".into()].into(), hangs).await.is_empty());
        assert_eq!(wait_for("disk").await, 1);

        SERVER_RETURNS.wait();
        wait_for("nfs").await;
    }
}
