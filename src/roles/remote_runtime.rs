//! Another container runtime that runs the node's pods, such as containerd: its settings, its connection to the pod
//! network, and its clean-up.
//!
//! The node's directory records which runtime has the pods, so that `down` finds them, and nobody starts them a second
//! time in another runtime.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use cri::remote::{Endpoint, RemoteRuntime};
use network::cni::{self, CniDirs};
use registry_client::ClientConfig;
use runtime::layout::Layout;
use runtime_contract::privileges::Privileges;
use runtime_contract::runfile;
use serde::{Deserialize, Serialize};

use super::instance::Instance;
use super::node_config::{network_config, runtime_config};

/// Section `runtime` of the configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RemoteRuntimeSettings {
    endpoint: Endpoint,
    /// Directory in which the runtime looks for network configurations.
    #[serde(default = "conf_dir")]
    cni_conf_dir: PathBuf,
    /// Directory in which it looks for CNI plugins.
    #[serde(default = "bin_dir")]
    cni_bin_dir: PathBuf,
}

fn conf_dir() -> PathBuf {
    "/etc/cni/net.d".into()
}

fn bin_dir() -> PathBuf {
    "/opt/cni/bin".into()
}

impl RemoteRuntimeSettings {
    /// Refuses settings that do not work with another runtime. `own_settings` lists the given settings of the node's own
    /// runtime.
    pub(crate) fn resolve(self, privileges: Privileges, own_settings: &[&str]) -> anyhow::Result<Self> {
        anyhow::ensure!(
            privileges == Privileges::Root,
            "using the runtime at {} requires root: run bireme as root",
            self.endpoint
        );
        if let Some(name) = own_settings.first() {
            anyhow::bail!(
                "{name} requires the built-in runtime, but this node uses {}: remove one of the two settings",
                self.endpoint
            );
        }
        Ok(self)
    }

    /// Fails if the pods run in the built-in runtime already.
    pub(super) fn ensure_no_own_pods(&self, instance: &Instance) -> anyhow::Result<()> {
        let own_config = runtime_config(instance, None)?;
        let pods = Layout::new(&own_config).pods();
        anyhow::ensure!(
            std::fs::read_dir(&pods).map_or(0, Iterator::count) == 0,
            "pods of this cluster run in the built-in runtime: stop them with `bireme down` before switching to {}",
            self.endpoint
        );
        Ok(())
    }

    /// Installs the CNI plugin for the runtime, and connects to it. Running pods are taken over.
    pub(crate) async fn start(
        &self,
        instance: &Instance,
        registries: ClientConfig,
    ) -> anyhow::Result<Arc<RemoteRuntime>> {
        self.ensure_no_own_pods(instance)?;
        let own_config = runtime_config(instance, None)?;
        runfile::write_durably(&record(instance), self).context("cannot save which runtime has the pods")?;
        let program = installed_binary()?;
        cni::install(&self.dirs(), &network_config(instance), &program, super::cni::ROLE)?;
        let run_dir = instance.run_dir().join("foreign");
        let config = runtime::config::LocalConfig { run: run_dir, registry: registries, ..own_config };
        Ok(RemoteRuntime::open(self.endpoint.clone(), config).await?)
    }

    fn dirs(&self) -> CniDirs {
        CniDirs { conf: self.cni_conf_dir.clone(), bin: self.cni_bin_dir.clone() }
    }
}

/// Returns the path from which this process was started, even if an upgrade has replaced the file since.
fn installed_binary() -> anyhow::Result<PathBuf> {
    let path = std::env::current_exe().context("cannot find the running binary")?;
    let replaced = path.to_str().and_then(|path| path.strip_suffix(super::leftovers::DELETED)).map(PathBuf::from);
    Ok(replaced.unwrap_or(path))
}

fn record(instance: &Instance) -> PathBuf {
    instance.node_dir().join("foreign.json")
}

fn read_record(instance: &Instance) -> anyhow::Result<Option<RemoteRuntimeSettings>> {
    runfile::read(&record(instance)).context(
        "cannot read which runtime has the pods: start the node with that `runtime` in its configuration file, which writes the file again",
    )
}

/// Fails if the pods run in another runtime already.
pub(crate) fn ensure_no_remote_runtime(instance: &Instance) -> anyhow::Result<()> {
    match read_record(instance)? {
        None => Ok(()),
        Some(RemoteRuntimeSettings { endpoint, .. }) => anyhow::bail!(
            "pods of this cluster run in {endpoint}: set it as `runtime` in the configuration file, or stop them with \
             `bireme down`"
        ),
    }
}

/// Removes the pods from the other runtime, if there is one, and uninstalls the CNI plugin.
pub(crate) fn clean(instance: &Instance) -> anyhow::Result<()> {
    let Some(settings) = read_record(instance)? else { return Ok(()) };
    cri::remote::remove_node_pods(&settings.endpoint, &instance.cgroup())?;
    cni::uninstall(&settings.dirs())?;
    remove(&record(instance))
}

fn remove(record: &Path) -> anyhow::Result<()> {
    match std::fs::remove_file(record) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).context("cannot remove the record of the other runtime")
        }
        _ => Ok(()),
    }
}
