//! Chooses the devices of a container, and has their plugin prepare them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod};
use node_client::{pod, quantity};
use node_plugins::Status;
use node_plugins::device_plugin::{
    AllocateRequest, ContainerAllocateResponse, ContainerPreferredAllocationRequest, DeviceIds,
    PreferredAllocationRequest,
};
use runtime_contract::{ContainerDevices, Device, Mount};
use seam::blocking;
use std_ext::CollectBTree;
use volumes::plugin_calls::call;

use super::plugin::Plugin;
use super::{Assignment, DeviceError};
use crate::context::Context;

/// Timeout of a call, as the kubelet has it for `PreStartContainer`.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Prefix of the annotations in which older plugins name CDI devices.
const CDI_ANNOTATION: &str = "cdi.k8s.io/";

/// Returns the assignments of a container that is about to start, one for each resource of a device plugin.
pub(crate) async fn allocate(
    context: &Context,
    pod: &Pod,
    container: &Container,
) -> Result<Vec<Assignment>, DeviceError> {
    let mut assignments = Vec::new();
    for (resource, amount) in container.resources.iter().flat_map(|resources| resources.limits.iter().flatten()) {
        let count = quantity::units(amount).and_then(|count| usize::try_from(count).ok()).unwrap_or_default();
        let plugin = context.devices.state().resources.get(resource).map(|entry| entry.plugin.clone());
        let Some(plugin) = plugin.filter(|_| count > 0) else { continue };

        let plugin = plugin.ok_or_else(|| DeviceError::NoPlugin(resource.clone()))?;
        let allocator = Allocator { context, pod, container: &container.name, resource, plugin };
        assignments.push(Box::pin(allocator.assign(count)).await?);
    }
    Ok(assignments)
}

/// The allocation of one resource for one container.
struct Allocator<'a> {
    context: &'a Context,
    pod: &'a Pod,
    container: &'a str,
    resource: &'a String,
    plugin: Arc<Plugin>,
}

impl Allocator<'_> {
    fn failed(&self, call: &'static str) -> impl Fn(Status) -> DeviceError {
        move |status| DeviceError::Call { call, resource: self.resource.clone(), status }
    }

    fn is_own(&self, assignment: &Assignment) -> bool {
        (&*assignment.pod, &*assignment.container, &assignment.resource)
            == (pod::uid(self.pod), self.container, self.resource)
    }

    async fn assign(&self, count: usize) -> Result<Assignment, DeviceError> {
        let (devices, seam) = (&self.context.devices, &self.context.seam);
        let _choosing = devices.choosing.lock(self.resource).await;
        let boot_id = blocking(|| std::fs::read_to_string(BOOT_ID)).await.unwrap_or_default();
        let recorded = devices.state().checkpoint.assignments.iter().find(|other| self.is_own(other)).cloned();

        let assignment = match recorded {
            Some(assignment) if assignment.boot_id == boot_id => assignment,
            earlier => {
                let ids = self.choose(count, earlier.map(|assignment| assignment.ids).unwrap_or_default()).await?;
                let assignment = Assignment { boot_id, ..self.prepare(ids).await? };
                let record = devices.update(|checkpoint| {
                    checkpoint.assignments.retain(|other| !self.is_own(other));
                    checkpoint.assignments.push(assignment.clone());
                });
                record.await?;
                assignment
            }
        };

        if self.plugin.options.pre_start_required {
            let (mut client, ids) = (self.plugin.client.clone(), assignment.ids.iter().cloned().collect());
            let started =
                call(seam, CALL_TIMEOUT, DeviceIds { ids }, |request| client.pre_start_container(request)).await;
            started.map_err(self.failed("PreStartContainer"))?;
        }
        Ok(assignment)
    }

    /// Returns the healthy devices that no running container has, and those of them that the pod holds already.
    fn candidates(&self) -> (BTreeSet<String>, BTreeSet<String>) {
        let init_containers = self.pod.spec.as_ref().map(pod::init_containers).unwrap_or_default();
        // An ordinary init container has ended before the next container starts.
        let is_reusable = |assignment: &&Assignment| {
            let is_ordinary_init = |init: &Container| init.name == assignment.container && !pod::is_sidecar(init);
            self.is_own(assignment)
                || (assignment.pod == pod::uid(self.pod) && init_containers.iter().any(is_ordinary_init))
        };

        let state = self.context.devices.state();
        let assignments = state.checkpoint.assignments.iter().filter(|other| other.resource == *self.resource);
        let (reusable, taken): (Vec<_>, Vec<_>) = assignments.partition(is_reusable);
        let taken: BTreeSet<&String> = taken.iter().flat_map(|assignment| &assignment.ids).collect_btree();
        let healthy = state.resources.get(self.resource).into_iter().flat_map(super::Resource::healthy);
        let free: BTreeSet<String> =
            healthy.map(|device| &device.id).filter(|id| !taken.contains(id)).cloned().collect_btree();
        let held = reusable
            .iter()
            .flat_map(|assignment| &assignment.ids)
            .filter(|id| free.contains(*id))
            .cloned()
            .collect_btree();
        (free, held)
    }

    /// Chooses devices: first those from before a reboot, then those that the pod holds, then the plugin's preference.
    async fn choose(&self, count: usize, earlier: BTreeSet<String>) -> Result<BTreeSet<String>, DeviceError> {
        let (free, held) = self.candidates();
        if free.len() < count {
            return Err(DeviceError::Unavailable {
                resource: self.resource.clone(),
                requested: count,
                available: free.len(),
            });
        }
        let mut chosen = BTreeSet::new();
        let add = |chosen: &mut BTreeSet<String>, ids: Vec<String>| {
            for id in ids.into_iter().filter(|id| free.contains(id)) {
                chosen.extend((chosen.len() < count).then_some(id));
            }
        };
        add(&mut chosen, earlier.into_iter().chain(held).collect());

        if chosen.len() < count && self.plugin.options.get_preferred_allocation_available {
            let container_requests = vec![ContainerPreferredAllocationRequest {
                available_ids: free.iter().cloned().collect(),
                must_include_ids: chosen.iter().cloned().collect(),
                allocation_size: i32::try_from(count).unwrap_or(i32::MAX),
            }];
            let mut client = self.plugin.client.clone();
            let request = PreferredAllocationRequest { container_requests };
            let response =
                call(&self.context.seam, CALL_TIMEOUT, request, |request| client.get_preferred_allocation(request));
            let response = response.await.map_err(self.failed("GetPreferredAllocation"))?;
            add(&mut chosen, response.container_responses.into_iter().flat_map(|preferred| preferred.ids).collect());
        }
        add(&mut chosen, free.iter().cloned().collect());
        Ok(chosen)
    }

    async fn prepare(&self, ids: BTreeSet<String>) -> Result<Assignment, DeviceError> {
        let mut client = self.plugin.client.clone();
        let request = AllocateRequest { container_requests: vec![DeviceIds { ids: ids.iter().cloned().collect() }] };
        let response = call(&self.context.seam, CALL_TIMEOUT, request, |request| client.allocate(request)).await;
        let response = response.and_then(|mut response| {
            response.container_responses.pop().ok_or_else(|| Status::internal("the response is empty"))
        });
        let ContainerAllocateResponse { envs, mounts, devices, annotations, cdi_devices } =
            response.map_err(self.failed("Allocate"))?;

        let mounts = mounts.into_iter().map(|mount| {
            let host = self
                .context
                .storage
                .kubelet_dir
                .translate(mount.host_path.as_ref())
                .unwrap_or_else(|| mount.host_path.into());
            Mount::new(host, mount.container_path, mount.read_only)
        });
        let files = devices.into_iter().map(|device| Device {
            host: device.host_path.into(),
            container: device.container_path.into(),
            access: if device.permissions.is_empty() { "rwm".to_owned() } else { device.permissions },
        });
        let annotated = annotations.iter().filter(|(name, _)| name.starts_with(CDI_ANNOTATION));
        let annotated = annotated.flat_map(|(_, names)| names.split(',')).map(str::to_owned);
        let cdi = cdi_devices.into_iter().map(|device| device.name).chain(annotated).collect();

        Ok(Assignment {
            pod: pod::uid(self.pod).to_owned(),
            container: self.container.to_owned(),
            resource: self.resource.clone(),
            ids,
            boot_id: String::new(),
            env: envs,
            mounts: mounts.collect(),
            devices: ContainerDevices { files: files.collect(), cdi },
        })
    }
}
