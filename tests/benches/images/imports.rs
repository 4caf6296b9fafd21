//! Import of images into a node: its time, and the memory of the node's processes.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::ROUNDS;
use super::other_tools::run;
use super::peak::Peak;
use crate::common::memory;
use crate::common::table::progress;
use crate::support::BIREME;
use crate::support::cluster::Cluster;

/// Time until a cluster is idle and its memory is read.
const REST: Duration = Duration::from_secs(5);

/// A cluster for imports. Its memory is that of the agent, the zygote, and the processes that unpack layers.
pub(crate) struct ImportNode {
    cluster: Cluster,
    agent: u32,
    image: String,
}

impl ImportNode {
    pub(crate) fn start(image: &str) -> anyhow::Result<Self> {
        let cluster = Cluster::start();
        let agent = memory::child(cluster.pid().as_raw().unsigned_abs(), "node-role")?;
        Ok(Self { cluster, agent, image: image.to_owned() })
    }

    /// Runs a command of `bireme image` and returns its time.
    fn run_command(&self, arguments: &[&OsStr]) -> anyhow::Result<Duration> {
        let started = Instant::now();
        run(Command::new(BIREME).arg("image").args(arguments).arg("--kubeconfig").arg(self.cluster.kubeconfig()))?;
        Ok(started.elapsed())
    }

    /// Measures the memory when idle, during a pull, and during an import. Writes the archive for the import.
    pub(crate) fn memory(&self, archive: &Path) -> anyhow::Result<[(&'static str, u64); 3]> {
        std::thread::sleep(REST);
        let (image, archive) = (OsStr::new(&self.image), archive.as_os_str());
        let idle = memory::tree(self.agent)?;
        let pull = self.peak_memory(&["pull".as_ref(), image])?;
        self.run_command(&["export".as_ref(), image, "--output".as_ref(), archive])?;
        self.run_command(&["rm".as_ref(), image])?;
        let import = self.peak_memory(&["import".as_ref(), archive])?;
        self.run_command(&["rm".as_ref(), image])?;
        Ok([("idle", idle), ("peak during a pull", pull), ("peak during an import", import)])
    }

    /// Peak memory while a command runs.
    fn peak_memory(&self, arguments: &[&OsStr]) -> anyhow::Result<u64> {
        let agent = self.agent;
        let peak = Peak::measure(move || memory::tree(agent));
        self.run_command(arguments)?;
        peak.end()
    }

    /// Measures imports in turn with `other`, so that both have the same conditions.
    pub(crate) fn times(
        &self,
        archive: &Path,
        other: impl Fn() -> anyhow::Result<Duration>,
    ) -> anyhow::Result<[Vec<Duration>; 2]> {
        let mut took = [const { Vec::new() }; 2];
        for round in 1..=ROUNDS {
            progress(&format!("import {round} of {ROUNDS}"));
            took[0].push(self.run_command(&["import".as_ref(), archive.as_os_str()])?);
            self.run_command(&["rm".as_ref(), self.image.as_ref()])?;
            took[1].push(other()?);
        }
        Ok(took)
    }
}
