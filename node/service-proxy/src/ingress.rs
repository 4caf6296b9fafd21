//! Serves Ingresses and Gateways: watches them and what they refer to, and gives the proxy its routing tables.

mod ports;
mod secrets;
mod settings;
mod watch;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::gateway::{DataKind, DataRef, POLICIES_ANNOTATION};
use api::{ingress as objects, json};
use crypto::tls::ServerVerifier;
use ingress::{
    Activity, CertificateError, HttpPorts, Metrics, Objects, Proxy, Services, Tables, TrustedCas, routing_tables,
};
use kube::Client;
use node_client::events::{EventType, NewEvent};
use seam::Task;
use serde_json::Value;
use std_ext::CollectBTree;

use crate::context::Context;
use crate::ingress::ports::Ports;
use crate::ingress::secrets::Secrets;
pub use crate::ingress::settings::IngressSettings;
use crate::ingress::watch::ObjectCaches;

/// Changes that come this close together become one routing table.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// An update takes time in proportion to the number of objects. So does the wait after it, which limits its share of
/// the CPU while many objects are created.
const DEBOUNCE_PER_OBJECT: Duration = Duration::from_micros(250);
/// Maximum wait after an update.
const DEBOUNCE_MAX: Duration = Duration::from_secs(2);
/// Wait before ports that were taken are tried again.
const RETRY: Duration = Duration::from_secs(5);
/// Most threads of the proxy.
const WORKERS_MAX: usize = 64;

/// Starts the tasks that serve Ingresses.
pub(crate) fn start(
    context: &Arc<Context>,
    client: &Client,
    activity: Activity,
    settings: &IngressSettings,
) -> Vec<Task> {
    let ports = Ports::new(client.clone(), Arc::clone(context));
    if !settings.enabled {
        return vec![context.seam.spawn("close the ports of ingresses", ports.withdraw())];
    }
    let caches = ObjectCaches::default();
    let mut tasks = caches.start(&context.seam, client);
    let server = IngressServer {
        context: Arc::clone(context),
        client: client.clone(),
        secrets: Secrets::new(client.clone(), context.seam.clone(), caches.clone()),
        ports,
        numbers: settings.ports(context.privileges),
        caches,
        gateway_tasks: Vec::new(),
        grpc_task: None,
        policy_task: None,
        system_cas: None,
        metrics: Metrics::default(),
        activity,
        proxy: None,
        object_count: 0,
        versions: Vec::new(),
        tables: Tables::default(),
        reported: BTreeSet::new(),
    };
    tasks.push(context.seam.spawn("serve ingresses", server.run()));
    tasks
}

/// Keeps the proxy as the objects of the API want it.
struct IngressServer {
    context: Arc<Context>,
    client: Client,
    caches: ObjectCaches,
    secrets: Secrets,
    ports: Ports,
    numbers: HttpPorts,
    /// Watches of the Gateway API, once the cluster has it.
    gateway_tasks: Vec<Task>,
    grpc_task: Option<Task>,
    /// The watch of BackendTLSPolicies, with their API version.
    policy_task: Option<(String, Task)>,
    /// Read when the first policy needs them.
    system_cas: Option<TrustedCas>,
    metrics: Metrics,
    activity: Activity,
    /// Started for the first Ingress.
    proxy: Option<Proxy>,
    /// Number of Ingresses, routes and policies.
    object_count: usize,
    /// Versions of the objects in the current routing tables.
    versions: Vec<String>,
    tables: Tables,
    /// Messages of events about certificates that cannot be used.
    reported: BTreeSet<(String, String)>,
}

impl Drop for IngressServer {
    fn drop(&mut self) {
        let policies = self.policy_task.iter().map(|(_, task)| task);
        self.gateway_tasks.iter().chain(&self.grpc_task).chain(policies).for_each(Task::abort);
    }
}

impl IngressServer {
    async fn run(mut self) {
        let seam = self.context.seam.clone();
        let (mut objects, mut services) = (self.caches.changes(), self.context.services.changes());
        loop {
            let must_retry = self.update().await;
            let updated = seam.moment();
            let changed = async {
                tokio::select! {
                    changed = objects.changed() => changed.is_ok(),
                    changed = services.changed() => changed.is_ok(),
                }
            };
            let is_running =
                if must_retry { seam.timeout(RETRY, changed).await.unwrap_or(true) } else { changed.await };
            if !is_running {
                return;
            }
            // A request that waits for a pod waits for every step.
            if !self.activity.has_waiting() {
                let pause = DEBOUNCE_PER_OBJECT.saturating_mul(u32::try_from(self.object_count).unwrap_or(u32::MAX));
                let rest = pause.min(DEBOUNCE_MAX).saturating_sub(seam.moment().since(updated));
                seam.sleep(rest.max(DEBOUNCE)).await;
            }
        }
    }

    /// Watches those kinds of the Gateway API that the cluster has.
    fn watch_gateway_api(&mut self) {
        let (has_gateways, has_grpc_routes) = self.caches.gateway_api();
        if has_gateways && self.gateway_tasks.is_empty() {
            self.gateway_tasks = self.caches.start_gateways(&self.context.seam, &self.client);
        }
        if has_grpc_routes && self.grpc_task.is_none() {
            self.grpc_task = Some(self.caches.start_grpc_routes(&self.context.seam, &self.client));
        }

        let version = self.caches.class_annotation(POLICIES_ANNOTATION);
        if version.as_ref() != self.policy_task.as_ref().map(|(version, _)| version) {
            self.policy_task.iter().for_each(|(_, task)| task.abort());
            self.policy_task = version.map(|version| {
                let task = self.caches.start_policies(&self.context.seam, &self.client, &version);
                (version, task)
            });
        }
    }

    /// The CAs of the operating system, if a policy trusts them.
    fn system_cas(&mut self, policies: &[Arc<Value>]) -> TrustedCas {
        if policies.iter().all(|policy| policy["spec"]["validation"]["wellKnownCACertificates"].is_null()) {
            return TrustedCas::default();
        }
        self.system_cas.get_or_insert_with(|| TrustedCas::new(crypto::tls::system_certificates())).clone()
    }

    /// Brings the proxy up to date. Returns whether that must be tried again.
    async fn update(&mut self) -> bool {
        self.watch_gateway_api();
        let Some((ingresses, gateways)) = self.caches.served_ingresses().zip(self.caches.gateways()) else {
            return false;
        };
        self.object_count = ingresses.len() + gateways.routes.len() + gateways.policies.len();
        self.secrets.watch(&wanted_secrets(&ingresses, &gateways));
        let Some(services) = self.services(&ingresses, &gateways) else { return false };

        // The version is read first, so that a change in between leads to another update.
        let secrets_version = self.secrets.version();
        let objects = Objects {
            ingresses,
            services: Arc::new(services),
            secrets: self.secrets.all(DataKind::Secret),
            config_maps: self.secrets.all(DataKind::ConfigMap),
            system_cas: self.system_cas(&gateways.policies),
            gateways,
            ports: self.numbers,
        };
        let versions = versions(&objects, secrets_version);
        if versions != self.versions {
            self.tables = routing_tables(&objects, &self.metrics);
            let known = objects.ingresses.iter().chain(&objects.gateways.routes);
            let names: BTreeSet<(&str, &str)> = known.map(|object| name(object)).collect_btree();
            self.metrics.retain(|namespace, name| names.contains(&(namespace, name)));
            self.report_certificates(&objects);
            self.versions = versions;
            // Connections that are still open after the last Ingress get the answer that nothing is served any more.
            self.proxy.iter().for_each(|proxy| proxy.set_tables(self.tables.clone()));
        }
        if self.proxy.is_none() && self.tables.ports().next().is_some() {
            match self.start_proxy() {
                Ok(proxy) => self.proxy = Some(proxy),
                Err(error) => {
                    tracing::warn!(%error, "cannot start the proxy for Ingresses; retrying");
                    return true;
                }
            }
        }
        match &self.proxy {
            Some(proxy) => self.ports.update(proxy, &self.tables, &objects).await,
            // An earlier agent may have left some.
            None => !self.ports.publish().await,
        }
    }

    /// Tells Ingresses once about a certificate that cannot be used. Missing ones are reported by the control plane.
    fn report_certificates(&mut self, objects: &Objects) {
        let mut problems = BTreeSet::new();
        for ingress in &objects.ingresses {
            for tls in json::items(ingress, "/spec/tls") {
                let key = (name(ingress).0.to_owned(), json::text(tls, "/secretName").to_owned());
                let certificate = objects.secrets.get(&key).map(|secret| &secret.certificate);
                let Some(Err(error @ (CertificateError::Invalid(..) | CertificateError::Mismatch))) = certificate
                else {
                    continue;
                };
                let message = format!("Secret {}/{} cannot be used: {error}", key.0, key.1);
                let problem = (json::text(ingress, "/metadata/uid").to_owned(), message.clone());
                if !self.reported.contains(&problem) {
                    let event = NewEvent::for_ingress(ingress, EventType::Warning, "InvalidSecret", message);
                    self.context.events.record(event);
                }
                problems.insert(problem);
            }
        }
        self.reported = problems;
    }

    fn start_proxy(&self) -> io::Result<Proxy> {
        let workers = std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX);
        // Pods have addresses that no certificate names.
        let tls = ServerVerifier::insecure().client_config().map_err(io::Error::other)?.with_no_client_auth();
        let proxy = Proxy::start(workers, self.numbers.https, &tls, &self.activity)?;
        proxy.set_tables(self.tables.clone());
        let metrics = self.context.seam.metrics();
        metrics.register("bireme_ingress_requests", "Requests to Ingresses", self.metrics.requests.clone());
        metrics.register(
            "bireme_ingress_request_duration_seconds",
            "Duration of requests, until the response is complete",
            self.metrics.durations.clone(),
        );
        Ok(proxy)
    }

    /// Services with their slices in the namespaces of backends; `None` before they are known.
    fn services(&self, ingresses: &[Arc<Value>], gateways: &api::gateway::Objects) -> Option<Services> {
        let routes = gateways.routes.iter();
        let foreign = routes.clone().flat_map(|route| json::items(route, "/spec/rules"));
        let foreign = foreign.flat_map(api::gateway::backend_references);
        let foreign = foreign.map(|backend| json::text(backend, "/namespace"));
        let own = ingresses.iter().chain(routes).map(|object| name(object).0);
        let namespaces: BTreeSet<&str> = own.chain(foreign).collect_btree();
        self.context.services.of_namespaces(&namespaces)
    }
}

/// Namespace and name.
fn name(object: &Value) -> (&str, &str) {
    (json::text(object, "/metadata/namespace"), json::text(object, "/metadata/name"))
}

/// The Secrets and ConfigMaps that Ingresses and Gateways refer to.
fn wanted_secrets(ingresses: &[Arc<Value>], gateways: &api::gateway::Objects) -> BTreeSet<DataRef> {
    let of_ingress = |ingress: &Arc<Value>| {
        let namespace = name(ingress).0.to_owned();
        objects::secrets(ingress).into_iter().map(move |secret| (DataKind::Secret, (namespace.clone(), secret)))
    };
    ingresses.iter().flat_map(of_ingress).chain(gateways.referenced_data()).collect_btree()
}

/// Versions of all objects, which tell whether the routing tables are still right.
fn versions(objects: &Objects, secrets_version: u64) -> Vec<String> {
    let gateways = &objects.gateways;
    let routing = [&objects.ingresses, &gateways.classes, &gateways.gateways, &gateways.routes, &gateways.policies];
    let routing = routing.into_iter().chain(gateways.grants.values()).flatten().map(|object| {
        let metadata = &object["metadata"];
        // The status changes without an effect on the routes.
        format!("{}{}{}", metadata["uid"], metadata["generation"], metadata["annotations"])
    });
    let services = objects.services.values().flat_map(|(service, slices)| {
        let slices = slices.iter().map(|slice| slice.metadata.resource_version.clone().unwrap_or_default());
        [service.metadata.resource_version.clone().unwrap_or_default()].into_iter().chain(slices)
    });
    let namespaces = gateways.namespaces.iter().map(|(name, labels)| format!("{name}{labels}"));
    routing.chain(services).chain(namespaces).chain([secrets_version.to_string()]).collect()
}
