//! The ports at which a node serves Ingresses and Gateways. They are open only while there is one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use api::gateway::{NODE_STATUS_ANNOTATION, NodeStatus};
use api::ingress::PORTS_ANNOTATION;
use ingress::{CertificateError, Listener, Objects, Proxy, Tables};
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::Patch;
use node_client::events::{EventType, NewEvent};
use node_client::raw_object::RawApi;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use crate::context::Context;
use crate::ingress::RETRY;

/// Maximum number of unusable Secrets in the annotation, whose size is limited.
const INVALID_SECRETS_MAX: usize = 100;

/// A port that should be open.
#[derive(Default)]
struct Port {
    listener: Option<Listener>,
    /// The reason why it could not be opened.
    error: Option<String>,
    /// Ingresses whose events say that it is taken.
    reported: BTreeSet<String>,
}

/// The ports of a node.
pub(super) struct Ports {
    client: Client,
    context: Arc<Context>,
    /// By number, and whether clients use TLS there.
    ports: BTreeMap<(u16, bool), Port>,
    /// The annotations that the Node object should have.
    annotations: Value,
    /// Those that were written last. An earlier agent may have left others.
    written: Option<Value>,
}

impl Ports {
    pub(super) fn new(client: Client, context: Arc<Context>) -> Self {
        let annotations = json!({PORTS_ANNOTATION: null, NODE_STATUS_ANNOTATION: null});
        Self { client, context, ports: BTreeMap::new(), annotations, written: None }
    }

    /// Removes what an earlier agent wrote to the Node object, on a node that serves no Ingresses.
    pub(super) async fn withdraw(mut self) {
        while !self.publish().await {
            self.context.seam.sleep(RETRY).await;
        }
    }

    /// Opens exactly the ports of the tables. Returns whether that must be tried again.
    pub(super) async fn update(&mut self, proxy: &Proxy, tables: &Tables, objects: &Objects) -> bool {
        let wanted: BTreeSet<(u16, bool)> = tables.ports().collect_btree();
        self.ports.retain(|port, _| wanted.contains(port));
        for (number, is_https) in wanted {
            let port = self.ports.entry((number, is_https)).or_default();
            if port.listener.is_some() {
                continue;
            }
            match listen(proxy, number, is_https).await {
                Ok(listener) => *port = Port { listener: Some(listener), ..Port::default() },
                Err(error) => {
                    let is_of_ingresses = [objects.ports.http, objects.ports.https].contains(&number);
                    let ingresses = if is_of_ingresses { &objects.ingresses[..] } else { &[] };
                    report(number, port, &error, ingresses, &self.context);
                }
            }
        }

        let open = self.ports.iter().filter(|(_, port)| port.listener.is_some()).map(|((number, _), _)| *number);
        let shared: Vec<u16> = open.filter(|number| tables.service_port(*number).is_none()).collect();
        self.context.network.set_ingress_ports(&shared);

        self.annotations = self.describe(tables, objects);
        let is_published = self.publish().await;
        !is_published || self.ports.values().any(|port| port.listener.is_none())
    }

    /// The annotations from which the controllers derive the status of Ingresses and Gateways.
    fn describe(&self, tables: &Tables, objects: &Objects) -> Value {
        let by_number: BTreeMap<u16, &Port> =
            self.ports.iter().map(|((number, _), port)| (*number, port)).collect_btree();
        let shared = by_number
            .iter()
            .filter(|(number, port)| port.listener.is_some() && tables.service_port(**number).is_none());
        let open: Vec<String> = shared.map(|(number, _)| number.to_string()).collect();

        let ports = tables.listener_ports.iter();
        let ports = ports.filter_map(|(port, number)| Some((*port, by_number.get(number)?.error.clone())));
        let secrets = objects.secrets.iter().filter_map(|((namespace, name), secret)| match &secret.certificate {
            Err(CertificateError::Missing(_)) | Ok(_) => None,
            Err(error) => Some((format!("{namespace}/{name}"), error.to_string())),
        });
        let status =
            NodeStatus { ports: ports.collect_btree(), secrets: secrets.take(INVALID_SECRETS_MAX).collect_btree() };

        json!({
            PORTS_ANNOTATION: (!open.is_empty()).then(|| open.join(",")),
            NODE_STATUS_ANNOTATION: (!self.ports.is_empty()).then(|| json!(status).to_string()),
        })
    }

    /// Writes the annotations to the Node object. Returns whether they are there.
    pub(super) async fn publish(&mut self) -> bool {
        if self.written.as_ref() == Some(&self.annotations) {
            return true;
        }
        let name = &self.context.node_name;
        let patch = Patch::Merge(json!({ "metadata": { "annotations": self.annotations } }));
        match RawApi::all::<Node>(&self.client).patch(name, &patch).await {
            Ok(_) => {
                self.written = Some(self.annotations.clone());
                true
            }
            Err(error) => {
                tracing::debug!(%error, "cannot write the ports of Ingresses to the Node; retrying");
                false
            }
        }
    }
}

/// Listens at all addresses of both families, or of IPv4 alone if the machine has no IPv6.
async fn listen(proxy: &Proxy, port: u16, is_https: bool) -> io::Result<Listener> {
    match proxy.listen(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), port, is_https).await {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            proxy.listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)), port, is_https).await
        }
        outcome => outcome,
    }
}

/// Records that a port is taken, and tells every Ingress once.
fn report(number: u16, port: &mut Port, error: &io::Error, ingresses: &[Arc<Value>], context: &Context) {
    // Finding the owner reads the open files of all processes, so it is done once.
    let cause = port.error.get_or_insert_with(|| {
        let owner = ingress::port_owner(number).map(|owner| format!(": {owner} listens there")).unwrap_or_default();
        format!("cannot serve port {number}{owner} ({error}); retrying")
    });
    let message = format!("node {} {cause}", context.node_name);

    for ingress in ingresses.iter().filter(|it| port.reported.insert(api::json::text(it, "/metadata/uid").to_owned())) {
        context.events.record(NewEvent::for_ingress(ingress, EventType::Warning, "PortUnavailable", message.clone()));
    }
}
