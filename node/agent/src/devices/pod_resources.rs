//! The pod resources API, through which monitoring agents learn which container has which device.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod};
use node_client::pod;
use node_plugins::pod_resources::pod_resources_lister_server::PodResourcesLister;
use node_plugins::pod_resources::{
    AllocatableRequest, AllocatableResponse, ContainerDevices, ContainerResources, GetRequest, GetResponse,
    ListRequest, ListResponse, PodResources,
};
use node_plugins::{Request, Response, Status};

use super::State;
use crate::context::Context;
use crate::pods::Pods;

/// The service at `pod-resources/kubelet.sock`.
pub(super) struct Lister {
    pub context: Arc<Context>,
    pub pods: Arc<Pods>,
}

fn describe_device(state: &State, resource: &str, id: &str) -> ContainerDevices {
    let devices = state.resources.get(resource).map(|entry| entry.devices.as_slice()).unwrap_or_default();
    let device =
        devices.binary_search_by(|device| device.id.as_str().cmp(id)).ok().and_then(|index| devices.get(index));
    let topology = device.and_then(|device| device.topology.clone());
    ContainerDevices { resource_name: resource.to_owned(), device_ids: vec![id.to_owned()], topology }
}

impl Lister {
    fn active_pods(&self) -> impl Iterator<Item = Arc<Pod>> {
        self.pods.all().into_iter().filter(|handle| !handle.has_ended()).map(|handle| handle.pod())
    }

    fn describe(&self, pod: &Pod) -> PodResources {
        let state = self.context.devices.state();
        let describe_container = |container: &Container| {
            let assignments = state.checkpoint.assignments.iter();
            let own = assignments
                .filter(|assignment| assignment.pod == pod::uid(pod) && assignment.container == container.name);
            let devices = own.flat_map(|own| own.ids.iter().map(|id| describe_device(&state, &own.resource, id)));
            ContainerResources { name: container.name.clone(), devices: devices.collect() }
        };

        let sidecars = pod.spec.iter().flat_map(pod::init_containers).filter(|init| pod::is_sidecar(init));
        let containers =
            sidecars.chain(pod.spec.iter().flat_map(|spec| &spec.containers)).map(describe_container).collect();
        PodResources { name: pod::name(pod).to_owned(), namespace: pod::namespace(pod).to_owned(), containers }
    }
}

#[async_trait::async_trait]
impl PodResourcesLister for Lister {
    async fn list(&self, _: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        Ok(Response::new(ListResponse { pod_resources: self.active_pods().map(|pod| self.describe(&pod)).collect() }))
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let GetRequest { pod_name, pod_namespace } = request.into_inner();
        let found = self.active_pods().find(|pod| pod::name(pod) == pod_name && pod::namespace(pod) == pod_namespace);
        let pod =
            found.ok_or_else(|| Status::not_found(format!("pod {pod_name} in namespace {pod_namespace} not found")))?;
        Ok(Response::new(GetResponse { pod_resources: Some(self.describe(&pod)) }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<AllocatableRequest>,
    ) -> Result<Response<AllocatableResponse>, Status> {
        let state = self.context.devices.state();
        let resources = state.resources.iter();
        let devices =
            resources.flat_map(|(name, entry)| entry.healthy().map(|device| describe_device(&state, name, &device.id)));
        Ok(Response::new(AllocatableResponse { devices: devices.collect() }))
    }
}
