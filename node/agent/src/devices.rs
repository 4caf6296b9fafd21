//! Device plugins: the devices that they offer, and their assignment to containers.
//!
//! A resource keeps its capacity while its plugin is away, for example after a reboot. Its pods then wait for the plugin
//! instead of being rejected, and the scheduler sends no new ones.

mod allocate;
mod plugin;
mod pod_resources;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use node_plugins::device_plugin::Device;
use node_plugins::device_plugin::registration_server::RegistrationServer;
use node_plugins::pod_resources::pod_resources_lister_server::PodResourcesListerServer;
use node_plugins::{Routes, Status};
use parking_lot::{Mutex, MutexGuard};
use runtime_contract::runfile::{self, RunFileError};
use runtime_contract::{ContainerDevices, KeyedLocks, Mount};
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use crate::context::Context;
use crate::node_state::DeviceCount;
use crate::pods::Pods;
pub(crate) use allocate::allocate;
use plugin::Plugin;
pub(crate) use plugin::register;
use seam::{Moment, Task, blocking};
use volumes::kubelet_dir::{DEVICE_PLUGINS, POD_RESOURCES};

/// The version of the device plugin API.
pub(crate) const API_VERSION: &str = "v1beta1";
/// Time after which a resource without a plugin and without users loses its capacity, as in the kubelet.
const ABSENCE_MAX: Duration = Duration::from_mins(5);

/// Devices that cannot be given to a container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeviceError {
    #[error("waiting for the device plugin of {0} to register on this node")]
    NoPlugin(String),
    #[error("waiting for {requested} healthy devices of {resource}; {available} are available")]
    Unavailable { resource: String, requested: usize, available: usize },
    #[error("{call} of the device plugin of {resource}: {}", status.message())]
    Call {
        call: &'static str,
        resource: String,
        #[source]
        status: Status,
    },
    #[error("record the assignment of devices: {0}")]
    Record(#[from] RunFileError),
}

/// The devices of one resource that a container has, and what it needs to use them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Assignment {
    /// Uid of the pod.
    pod: String,
    container: String,
    resource: String,
    ids: BTreeSet<String>,
    /// The boot in which the plugin has prepared the devices.
    boot_id: String,
    pub env: BTreeMap<String, String>,
    pub mounts: Vec<Mount>,
    pub devices: ContainerDevices,
}

/// The state that survives a reboot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint {
    /// Number of devices of each resource.
    capacity: BTreeMap<String, usize>,
    assignments: Vec<Assignment>,
}

/// A resource that a plugin offers, or has offered.
#[derive(Debug, Default)]
struct Resource {
    /// The plugin, from its first list of devices until its connection ends.
    plugin: Option<Arc<Plugin>>,
    devices: Vec<Device>,
    /// The task that follows the plugin's list.
    watch: Option<Task>,
    absent_since: Option<Moment>,
}

impl Resource {
    fn healthy(&self) -> impl Iterator<Item = &Device> {
        self.devices.iter().filter(|device| self.plugin.is_some() && device.health == "Healthy")
    }
}

#[derive(Debug, Default)]
struct State {
    checkpoint: Checkpoint,
    resources: BTreeMap<String, Resource>,
}

/// The node's device plugins and assignments.
#[derive(Debug, Default)]
pub(crate) struct Devices {
    file: PathBuf,
    state: Mutex<State>,
    /// Serializes the choice of devices for each resource.
    choosing: KeyedLocks<String>,
    /// Serializes changes of the checkpoint.
    writing: tokio::sync::Mutex<()>,
}

impl Devices {
    /// Reads the checkpoint, if there is one.
    ///
    /// # Errors
    /// If it is damaged: devices that are in use could be assigned again.
    pub(crate) fn open(file: PathBuf) -> Result<Self, RunFileError> {
        let checkpoint: Checkpoint = runfile::read(&file)?.unwrap_or_default();
        let resources = checkpoint.capacity.keys().map(|name| (name.clone(), Resource::default())).collect_btree();
        Ok(Self { file, state: Mutex::new(State { checkpoint, resources }), ..Self::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the numbers of devices for the Node's status.
    pub(crate) fn counts(&self) -> BTreeMap<String, DeviceCount> {
        let state = self.state();
        let count = |(name, resource): (&String, &Resource)| {
            let capacity = state.checkpoint.capacity.get(name).copied().unwrap_or_default();
            (name.clone(), DeviceCount { capacity, healthy: resource.healthy().count() })
        };
        state.resources.iter().map(count).collect_btree()
    }

    /// Returns the uids of the pods that have devices.
    pub(crate) fn pods(&self) -> Vec<String> {
        self.state().checkpoint.assignments.iter().map(|assignment| assignment.pod.clone()).collect()
    }

    /// Frees the devices of a pod whose containers have ended.
    pub(crate) async fn release_pod(&self, uid: &str) -> Result<(), RunFileError> {
        if self.state().checkpoint.assignments.iter().all(|assignment| assignment.pod != uid) {
            return Ok(());
        }
        self.update(|checkpoint| checkpoint.assignments.retain(|assignment| assignment.pod != uid)).await
    }

    /// Changes the checkpoint, first on disk.
    async fn update(&self, change: impl FnOnce(&mut Checkpoint)) -> Result<(), RunFileError> {
        let _writing = self.writing.lock().await;
        let mut checkpoint = self.state().checkpoint.clone();
        change(&mut checkpoint);

        if checkpoint != self.state().checkpoint {
            let (file, stored) = (self.file.clone(), checkpoint.clone());
            blocking(move || runfile::write_durably(&file, &stored)).await?;
            self.state().checkpoint = checkpoint;
        }
        Ok(())
    }
}

/// Lets the Node's status follow the devices.
fn report(context: &Context) {
    context
        .node_state
        .send_if_modified(|state| std::mem::replace(&mut state.devices, context.devices.counts()) != state.devices);
}

/// Takes the capacity from resources whose plugin has been removed.
pub(crate) async fn expire_resources(context: &Context) {
    let now = context.seam.moment();
    let mut expired = Vec::new();
    {
        let State { checkpoint, resources } = &mut *context.devices.state();
        for (name, resource) in resources.iter_mut().filter(|(_, resource)| resource.plugin.is_none()) {
            let is_used = checkpoint.assignments.iter().any(|assignment| assignment.resource == *name);
            let is_late = now.since(*resource.absent_since.get_or_insert(now)) > ABSENCE_MAX;
            expired.extend((is_late && !is_used && checkpoint.capacity.contains_key(name)).then(|| name.clone()));
        }
    }

    if !expired.is_empty() {
        let forget = |checkpoint: &mut Checkpoint| checkpoint.capacity.retain(|name, _| !expired.contains(name));
        if let Err(error) = context.devices.update(forget).await {
            tracing::warn!(%error, "cannot forget the devices of a removed plugin");
        }
        report(context);
    }
}

/// Serves the registration of device plugins, and the pod resources API.
pub(crate) async fn serve(context: &Arc<Context>, pods: Arc<Pods>) {
    let registration = Routes::new(RegistrationServer::new(plugin::Registrar(Arc::clone(context))));
    let lister = pod_resources::Lister { context: Arc::clone(context), pods };
    let services =
        [(DEVICE_PLUGINS, registration), (POD_RESOURCES, Routes::new(PodResourcesListerServer::new(lister)))];

    let servers = services.map(|(directory, routes)| async move {
        let socket = context.storage.kubelet_dir.join(directory).join("kubelet.sock");
        match node_plugins::bind(&socket) {
            Ok(listener) => node_plugins::serve(listener, routes).await,
            Err(error) => tracing::error!(%error, socket = %socket.display(), "cannot listen for plugins"),
        }
    });
    futures::future::join_all(servers).await;
}
