//! Finds the pods that still run the Wasm engine of another release.

use std::collections::BTreeSet;
use std::path::Path;

use runtime_contract::{Result, SandboxId, SandboxKind, runfile};
use serde::de::DeserializeOwned;

use super::restore::{container_ids, entry_names};
use super::state::ContainerRecord;
use super::system_error;
use crate::layout::{PodDir, pods_in};
use crate::shim::SandboxRecord;

/// Returns `NAMESPACE/NAME` of the pods with a Wasm container that runs on an engine with another fingerprint. `run` is
/// [`crate::config::LocalConfig::run`] of a runtime that need not be running.
///
/// # Errors
/// A run file cannot be read.
pub fn pods_with_another_engine(run: &Path, engine: &str) -> Result<BTreeSet<String>> {
    let directory = |id: &SandboxId| PodDir(pods_in(run).join(&*id.0));
    let sandbox = |id: &SandboxId| read::<SandboxRecord>(&directory(id).sandbox_file());

    let mut pods = BTreeSet::new();
    for id in entry_names(&pods_in(run))?.into_iter().map(|name| SandboxId(name.into())) {
        let (pod, Some(SandboxRecord { config, .. })) = (directory(&id), sandbox(&id)?) else { continue };
        for container in container_ids(&pod)?.iter().filter(|container| !pod.exit_file(container).exists()) {
            if let Some(record) = read::<ContainerRecord>(&pod.container_file(container))?
                && record.kind == SandboxKind::Wasm
                && sandbox(record.shim_sandbox())?.is_some_and(|shim| shim.engine != engine)
            {
                pods.insert(format!("{}/{}", config.namespace, config.name));
            }
        }
    }
    Ok(pods)
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    runfile::read(path).map_err(|cause| system_error("read a run file", std::io::Error::other(cause)))
}
