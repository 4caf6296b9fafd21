//! Serves the node's runtime on a socket, for clients of CRI such as `crictl`.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use cri::serve::{PodNetwork, ServeConfig, Server};
use network::pod_networking::{NetworkError, PodNetworking};
use runtime_contract::privileges::Privileges;
use runtime_contract::{Runtime, SandboxConfig, SandboxId};
use serde::{Deserialize, Serialize};
use service_proxy::ClientHostPorts;

use super::instance::Instance;

/// Section `cri` of the configuration file. Without it, only the agent uses the runtime.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct CriSettings {
    /// Path of the socket.
    pub(crate) listen: PathBuf,
}

impl CriSettings {
    /// Validates the settings before anything starts, and makes the path absolute for a process with another working
    /// directory.
    pub(crate) fn resolve(self, privileges: Privileges) -> anyhow::Result<Self> {
        anyhow::ensure!(
            privileges == Privileges::Root,
            "listen: CRI clients start containers as root: run `bireme up` as root, or remove the setting",
        );
        Ok(Self { listen: std::path::absolute(self.listen).context("listen")? })
    }

    /// Serves the runtime of a node. The agent must have listed its own pods before; it ignores those that are created
    /// from now on.
    pub(crate) async fn start(
        &self,
        instance: &Instance,
        runtime: Arc<dyn Runtime>,
        network: Arc<dyn PodNetworking>,
        host_ports: ClientHostPorts,
    ) -> anyhow::Result<Server> {
        let dir = instance.node_dir();
        let config =
            ServeConfig { listen: self.listen.clone(), logs: dir.join("cri/logs"), images: dir.join("runtime/images") };
        let server =
            Server::start(config, runtime, Arc::new(Network { pods: network, host_ports })).await.context("cri")?;
        tracing::info!(socket = %self.listen.display(), "serving the runtime over CRI");
        Ok(server)
    }
}

/// Adapter from the pod network of the agent to that of CRI.
#[derive(Debug)]
struct Network {
    pods: Arc<dyn PodNetworking>,
    host_ports: ClientHostPorts,
}

#[async_trait::async_trait]
impl PodNetwork for Network {
    async fn attach(&self, id: &SandboxId, namespace: Option<OwnedFd>) -> io::Result<cri::serve::NetworkAttachment> {
        let attachment = self.pods.attach(&id.0, namespace).await.map_err(network_error)?;
        Ok(cri::serve::NetworkAttachment { netns: attachment.netns, addresses: attachment.addresses })
    }

    fn open_host_ports(&self, pod: &SandboxConfig) -> io::Result<()> {
        self.host_ports.open(pod).map_err(io::Error::other)
    }

    async fn detach(&self, id: &SandboxId) -> io::Result<()> {
        self.host_ports.close(id);
        self.pods.detach(&id.0).await.map_err(network_error)
    }
}

fn network_error(error: NetworkError) -> io::Error {
    io::Error::other(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_may_serve_the_runtime() {
        let settings: CriSettings = serde_yaml_ng::from_str("listen: /run/bireme/cri.sock").unwrap();
        assert_eq!(settings.clone().resolve(Privileges::Root).unwrap(), settings);
        let error = settings.resolve(Privileges::None).unwrap_err().to_string();
        assert!(error.ends_with("run `bireme up` as root, or remove the setting"), "{error}");
    }
}
