//! State that a component's host interfaces share.

use std::collections::BTreeMap;
use std::sync::Arc;

use backends::redis::RedisAddress;
use backends::{Backends, Network, RuntimeConfig};
use std_ext::CollectBTree;
use wasm_primitives::AllowedHosts;
use wasm_types::{AccessKind, Grants, WorkerExit, WorkerSpec};

use super::access_log::{AccessDenied, AccessLog};
use crate::ComponentGrants;
use crate::output::{Output, Stream};

/// The grants of a component and the backends of its container. All its instances share one.
pub struct HostContext {
    /// The component's grants.
    pub grants: Grants,
    /// Name that all replicas of the workload share.
    pub workload: String,
    /// The container's stores, databases and brokers.
    pub backends: Arc<Backends>,
    /// The record of the container's accesses.
    pub access: Arc<AccessLog>,
    hosts: AllowedHosts,
    /// Set for a component of a Spin application.
    pub(crate) spin: Option<Arc<ComponentGrants>>,
    pub(super) config: BTreeMap<String, String>,
    pub(super) log: Stream,
    pub(crate) output: Output,
    pub(super) buffers: super::storage::BufferBudget,
}

impl HostContext {
    pub(crate) fn new(
        spec: &WorkerSpec,
        output: &Output,
        backends: Arc<Backends>,
        access: Arc<AccessLog>,
    ) -> Result<Self, WorkerExit> {
        let hosts = AllowedHosts::parse(&spec.grants.outgoing_hosts);
        Ok(Self {
            grants: spec.grants.clone(),
            workload: spec.backends.workload.clone(),
            backends,
            access,
            hosts: hosts.map_err(|error| WorkerExit::not_started("read the granted outgoing hosts", error))?,
            spin: None,
            config: spec.grants.config.iter().cloned().collect_btree(),
            log: output.stderr(),
            output: output.clone(),
            buffers: Default::default(),
        })
    }

    /// Checks that a label is among the `granted` ones.
    pub(super) fn check_label(&self, kind: AccessKind, granted: &[String], label: &str) -> Result<(), AccessDenied> {
        let is_granted = granted.iter().any(|granted| granted == label);
        if let Some(spin) = self.spin.as_ref().filter(|_| !is_granted) {
            spin.report_label(kind, label);
        }
        self.access.check(kind, label, is_granted)
    }

    /// Checks the server of a Spin application's Redis trigger against the pod's grants.
    pub fn check_trigger_server(&self, url: &str) -> Result<(), WorkerExit> {
        const ATTEMPT: &str = "subscribe to the server of a Redis trigger";
        let address = RedisAddress::parse(url).map_err(|error| WorkerExit::not_started(ATTEMPT, error))?;
        let (host, port) = (address.host(), address.port());
        let checked = self.access.check(AccessKind::Host, &format!("{host}:{port}"), self.hosts.allow(&host, port));
        checked.map_err(|error| WorkerExit::not_started(ATTEMPT, error))
    }

    /// Checks a server whose address the guest names. `scheme` is that of its URL, such as `postgres`.
    pub(super) fn check_server(&self, scheme: &str, host: &str, port: u16) -> Result<(), AccessDenied> {
        let is_listed = self.spin.as_ref().is_none_or(|spin| spin.check_server(scheme, host, port));
        self.access.check(AccessKind::Host, &format!("{host}:{port}"), is_listed && self.hosts.allow(host, port))
    }
}

/// Creates the backends of a container.
pub(crate) fn open_backends(
    spec: &WorkerSpec,
    output: &Output,
    network: Arc<dyn Network>,
) -> Result<Arc<Backends>, WorkerExit> {
    const ATTEMPT: &str = "read the runtime configuration";
    let config = match &spec.backends.runtime_config {
        None => RuntimeConfig::default(),
        Some(text) => {
            let text = str::from_utf8(text.reveal()).map_err(|error| WorkerExit::not_started(ATTEMPT, error))?;
            RuntimeConfig::parse(text).map_err(|error| WorkerExit::not_started(ATTEMPT, error))?
        }
    };
    let backends = Backends::new(config, network, spec.backends.default_store.clone());
    super::store_files::enable(backends, spec, output).map(Arc::new)
}
