//! Creates, changes and removes services.
//!
//! A change is validated by a dry run before anything is written. The record is written first and removed last, so the
//! next update or removal completes a change that was interrupted.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use docker::error::{Error, Result};
use docker::model::decode;
use docker::orchestrator::{EngineVolumes, ImageResolver, SwarmKind, Update};
use seam::Seam;
use serde_json::{Value, json};
use std_ext::{CollectBTree, error_chain};
use tokio::net::TcpSocket;

use super::{Manager, check_version, not_found, out_of_sequence, selector};
use crate::describe;
use crate::model::{Mode, PortConfig, ServiceSpec};
use crate::names::{self, HOST_NETWORK, SERVICE};
use crate::object::{
    self, CONFIG_MAPS, DAEMON_SETS, DEPLOYMENTS, JOBS, Object, PODS, POLICIES, Resource, SECRETS, SERVICES,
};
use crate::record::{Inventory, Network, Rollout, Service};
use crate::translate::{self, Translation, ports};

const WORKLOADS: [Resource; 3] = [DEPLOYMENTS, DAEMON_SETS, JOBS];
/// The resources of a translation, in the order in which their objects are removed.
const TRANSLATED: [Resource; 5] = [DEPLOYMENTS, DAEMON_SETS, JOBS, SERVICES, POLICIES];

/// The maximum time that a request waits for the pods of a global job to be created. A quota can prevent that for good.
const TASK_CREATION_TIMEOUT: Duration = Duration::from_secs(10);
const TASK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A change of a service that the API server has accepted in a dry run.
#[derive(Debug)]
struct Plan {
    /// The service after the change.
    service: Service,
    translation: Translation,
    /// The Secret with new credentials for its registry.
    login: Option<Object>,
    networks: Vec<Network>,
}

impl Manager<'_> {
    pub(super) async fn services(&self) -> Result<Vec<Service>> {
        self.client.list(CONFIG_MAPS, &selector(SwarmKind::Service)).await?.iter().map(Service::read).collect()
    }

    async fn service(&self, id: &str) -> Result<Service> {
        self.services()
            .await?
            .into_iter()
            .find(|service| service.id == id)
            .ok_or_else(|| not_found(SwarmKind::Service, id))
    }

    pub(super) async fn describe_services(&self) -> Result<Vec<Value>> {
        let workloads = futures::future::try_join_all(WORKLOADS.map(|resource| self.client.list(resource, SERVICE)));
        let (services, workloads, pods) =
            futures::try_join!(self.services(), workloads, self.client.list(PODS, SERVICE))?;
        let workloads: Vec<Value> = workloads.into_iter().flatten().collect();
        Ok(services.iter().map(|service| describe::service::describe(service, &workloads, &pods)).collect())
    }

    pub(super) async fn describe_tasks(&self) -> Result<Vec<Value>> {
        let (services, pods, nodes) =
            futures::try_join!(self.services(), self.client.list(PODS, SERVICE), self.nodes())?;
        Ok(services.iter().flat_map(|service| describe::task::describe_all(service, &pods, &nodes)).collect())
    }

    /// Creates a service. Returns its id, and warnings.
    pub(super) async fn create_service(
        &self,
        mut spec: ServiceSpec,
        images: &ImageResolver,
        volumes: &EngineVolumes,
    ) -> Result<(String, Vec<String>)> {
        let seam = Seam::real();
        let id = names::id_from(&format!("{:016x}{:016x}", seam.random().u64(), seam.random().u64()));
        if spec.name.is_empty() {
            spec.name = format!("service-{}", names::hash(&id));
        }
        names::check(&spec.name)?;
        spec.set_defaults();

        let mut warnings = Vec::new();
        let current = self.define(spec, None, images, &mut warnings).await?;
        let now = seam.now().to_string();
        let service =
            Service { id: id.clone(), version: 1, created: now.clone(), updated: now, current, ..Service::default() };

        let _changes = self.changes.lock().await;
        let plan = Box::pin(self.plan(service, images)).await?;
        warnings.extend(Box::pin(self.bind_volumes(&plan.service, volumes)).await?);
        self.client.create(&plan.service.to_object()).await?;
        if let Err(error) = self.execute(&plan).await {
            if let Err(error) = self.delete_service(&plan.service).await {
                tracing::warn!(error = error_chain(&error), "cannot remove a Docker service whose creation has failed");
            }
            return Err(error);
        }
        Ok((id, [warnings, plan.translation.warnings].concat()))
    }

    /// Changes a service, and returns warnings.
    pub(super) async fn update_service(
        &self,
        id: &str,
        update: Update,
        images: &ImageResolver,
        volumes: &EngineVolumes,
    ) -> Result<Vec<String>> {
        let old = self.service(id).await?;
        check_version(update.version, old.version)?;

        let mut warnings = Vec::new();
        let (current, rollout) = if update.is_rollback {
            let missing = || Error::Invalid(format!("service {} does not have a previous spec", old.spec().name));
            (old.previous.clone().ok_or_else(missing)?, Rollout::Rollback)
        } else {
            let spec = successor(old.spec(), decode(update.spec)?)?;
            (self.define(spec, Some(&old.current), images, &mut warnings).await?, Rollout::Update)
        };
        let (version, updated) = (old.version + 1, Seam::real().now().to_string());
        let previous = Some(old.current.clone());
        let service = Service { version, updated, current, previous, rollout: Some(rollout), ..old.clone() };

        let _changes = self.changes.lock().await;
        let mut plan = Box::pin(self.plan(service, images)).await?;
        warnings.extend(Box::pin(self.bind_volumes(&plan.service, volumes)).await?);
        plan.service.rollout.take_if(|_| plan.service.revision == old.revision);
        match self.client.replace(&plan.service.to_object()).await {
            // Another client has changed the service since it was read.
            Err(Error::Conflict(_)) => return Err(out_of_sequence()),
            written => written?,
        }
        self.execute(&plan).await?;
        Ok([warnings, plan.translation.warnings].concat())
    }

    pub(super) async fn remove_service(&self, id: &str) -> Result<()> {
        let _changes = self.changes.lock().await;
        self.delete_service(&self.service(id).await?).await
    }

    async fn inventory(&self) -> Result<Inventory> {
        let (secrets, configs) = (self.data_files(SwarmKind::Secret), self.data_files(SwarmKind::Config));
        let (networks, secrets, configs, nodes) = futures::try_join!(self.networks(), secrets, configs, self.nodes())?;
        Ok(Inventory { networks, secrets, configs, nodes })
    }

    /// Returns the node ports of all Services, if a port is to be chosen. Their range can include the automatic ports.
    async fn node_ports_to_avoid(&self, ports: &[PortConfig]) -> Result<BTreeSet<i64>> {
        if ports.iter().all(|port| port.published_port != 0) {
            return Ok(BTreeSet::new());
        }
        let services = self.client.get("/api/v1/services").await?;
        Ok(api::json::items(&services, "/items")
            .iter()
            .flat_map(|it| api::node_ports::of_spec(&it["spec"]))
            .collect_btree())
    }

    /// Resolves the networks and ports of a service, translates it, and lets the API server check the result.
    async fn plan(&self, mut service: Service, images: &ImageResolver) -> Result<Plan> {
        let (mut others, inventory) = futures::try_join!(self.services(), self.inventory())?;
        others.retain(|other| other.id != service.id);
        if let Some(other) = others.iter().find(|other| other.object_name() == service.object_name()) {
            return Err(Error::Conflict(format!(
                "name conflicts with an existing object: service {} already exists",
                other.spec().name
            )));
        }

        let spec = &mut service.current.spec;
        for attachment in spec.networks.iter_mut().chain(&mut spec.task_template.networks) {
            if attachment.target != HOST_NETWORK {
                attachment.target = inventory.network(&attachment.target)?.id.clone();
            }
        }
        let node_ports = self.node_ports_to_avoid(&service.spec().endpoint_spec.ports).await?;
        let is_taken = |port: &PortConfig| node_ports.contains(&port.published_port.into()) || is_busy(port);
        service.ports = ports::assign(&service, &others, is_taken)?;
        let login = images.login(&service.spec().container().image).map(|config| login_secret(&service, &config));
        service.has_login |= login.is_some();

        let translation = translate::service(&service, &inventory, self.config)?;
        service.revision.clone_from(&translation.revision);
        for object in &translation.objects {
            self.check_owner(object, &service).await?;
            self.client.validate(object).await?;
        }
        Ok(Plan { service, translation, login, networks: inventory.networks })
    }

    /// Refuses to take over an object that somebody has created with kubectl.
    async fn check_owner(&self, object: &Object, service: &Service) -> Result<()> {
        match self.client.get(&format!("{}/{}", object.collection(), object.name())).await {
            Ok(existing) if object::label(&existing, SERVICE) != service.id => Err(Error::Conflict(format!(
                "name conflicts with an existing object: {} {}",
                object.resource.kind,
                object.name()
            ))),
            Ok(_) | Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Writes the objects of a service whose record is stored.
    async fn execute(&self, plan: &Plan) -> Result<()> {
        let services = self.services().await?;
        for network in plan.networks.iter().filter(|network| has_used(&plan.service, network)) {
            self.update_aliases(network, &services).await?;
        }
        for object in &plan.translation.shared {
            self.client.ensure(object).await?;
        }

        self.delete_objects(&plan.service, &plan.translation.objects).await?;
        for object in plan.login.iter().chain(&plan.translation.objects) {
            self.client.apply(object).await?;
        }

        // Docker's client takes the first tasks that it sees for all of them, and would report success too early.
        if plan.service.spec().mode() == Mode::GlobalJob {
            return tokio::time::timeout(TASK_CREATION_TIMEOUT, self.wait_for_tasks(plan)).await.unwrap_or(Ok(()));
        }
        Ok(())
    }

    /// Waits until each Job of a service has a pod.
    async fn wait_for_tasks(&self, plan: &Plan) -> Result<()> {
        for job in plan.translation.objects.iter().filter(|object| object.resource == JOBS) {
            while self.client.list(PODS, &format!("job-name={}", job.name())).await?.is_empty() {
                tokio::time::sleep(TASK_POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn delete_service(&self, service: &Service) -> Result<()> {
        let (mut others, networks) = futures::try_join!(self.services(), self.networks())?;
        others.retain(|other| other.id != service.id);
        for network in networks.iter().filter(|network| has_used(service, network)) {
            self.update_aliases(network, &others).await?;
        }

        self.delete_objects(service, &[]).await?;
        self.client.delete(SECRETS, &service.login_name()).await?;
        self.client.delete(CONFIG_MAPS, &service.record_name()).await
    }

    /// Deletes the objects of a service, except some.
    async fn delete_objects(&self, service: &Service, kept: &[Object]) -> Result<()> {
        for resource in TRANSLATED {
            for existing in self.client.list(resource, &format!("{SERVICE}={}", service.id)).await? {
                let name = object::name(&existing);
                if !kept.iter().any(|object| object.resource == resource && object.name() == name) {
                    self.client.delete(resource, name).await?;
                }
            }
        }
        Ok(())
    }
}

/// Completes the specification of an update, and refuses the changes that Swarm refuses.
fn successor(old: &ServiceSpec, mut new: ServiceSpec) -> Result<ServiceSpec> {
    new.set_defaults();
    if new.name != old.name {
        return Err(Error::NotImplemented("renaming services".to_owned()));
    }
    if std::mem::discriminant(&new.mode()) != std::mem::discriminant(&old.mode()) {
        return Err(Error::NotImplemented("changing the mode of a service".to_owned()));
    }
    Ok(new)
}

/// Whether a service is in a network, or was before its last change.
fn has_used(service: &Service, network: &Network) -> bool {
    let definitions = std::iter::once(&service.current).chain(&service.previous);
    definitions.flat_map(|definition| definition.spec.attachments()).any(|attachment| attachment.target == network.id)
}

fn login_secret(service: &Service, config: &Value) -> Object {
    SECRETS.object(json!({
        "metadata": {"name": service.login_name(), "labels": {SERVICE: service.id}},
        "type": "kubernetes.io/dockerconfigjson",
        "stringData": {".dockerconfigjson": config.to_string()},
    }))
}

/// Whether a program of this node has a port. Publishing it would take the clients of SSH or the API server away.
fn is_busy(port: &PortConfig) -> bool {
    let address = (Ipv4Addr::UNSPECIFIED, port.published_port);
    let failure = match port.protocol.as_str() {
        "tcp" => bind_tcp(address.into()).err(),
        "udp" => UdpSocket::bind(address).err(),
        _ => None,
    };
    failure.is_some_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Binds a TCP port as a server would, but does not listen.
fn bind_tcp(address: SocketAddr) -> io::Result<()> {
    // A process that another thread starts has a copy of the socket until its `exec`. A listening copy would keep the
    // port busy and accept clients.
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_is_busy_while_its_server_listens_but_not_for_its_closed_connections() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = server.local_addr().unwrap();
        let port = PortConfig { protocol: "tcp".to_owned(), published_port: address.port(), ..PortConfig::default() };
        let _client = TcpStream::connect(address).unwrap();
        drop(server.accept().unwrap());
        assert!(is_busy(&port));

        drop(server);
        assert!(!is_busy(&port));
    }
}
