//! The node ports that Services use. They are indexed, so that an allocation need not decode all Services.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;
use std_ext::CollectBTree;

use crate::json;
use crate::record::Record;
use crate::view::View;

/// Indexed field with the node ports of a Service, such as `30080,30443`. It is not for clients.
const FIELD: &str = "node-ports";
/// Index term of the Services that a release before 0.1.2 stored without [`FIELD`].
const UNINDEXED_TERM: &str = "node-ports-unindexed";

/// Returns the node ports in the `spec` of a Service, including that of the health check.
#[must_use]
pub fn of_spec(spec: &Value) -> BTreeSet<i64> {
    let ports = json::items(spec, "/ports").iter().map(|port| json::integer(port, "/nodePort"));
    ports.chain([json::integer(spec, "/healthCheckNodePort")]).filter(|number| *number != 0).collect_btree()
}

/// The node ports of all stored Services.
#[derive(Debug)]
pub struct PortsInUse<'a> {
    view: &'a View,
    /// The ports that the view's index lacks.
    unindexed: BTreeSet<i64>,
}

impl<'a> PortsInUse<'a> {
    /// The ports of the Services in a view.
    #[must_use]
    pub fn new(view: &'a View) -> Self {
        let services = view.with_term(UNINDEXED_TERM.into()).filter_map(|service| service.decode::<Value>().ok());
        Self { view, unindexed: services.flat_map(|service| of_spec(&service["spec"])).collect_btree() }
    }

    /// Whether a Service has this port.
    #[must_use]
    pub fn contains(&self, port: i64) -> bool {
        self.unindexed.contains(&port) || self.view.with_term(port_term(&port.to_string())).next().is_some()
    }
}

/// Returns the index terms of a Service.
pub(crate) fn terms(service: &Record) -> Vec<Arc<str>> {
    if !service.field("spec.type").is_some_and(has_node_ports) {
        return Vec::new();
    }

    match service.field(FIELD) {
        Some(ports) => ports.split_terminator(',').map(port_term).collect(),
        None => vec![UNINDEXED_TERM.into()],
    }
}

fn port_term(port: &str) -> Arc<str> {
    [FIELD, port].join("/").into()
}

/// Returns the indexed field of a Service whose type has node ports.
#[must_use]
pub fn fields(service: &Value) -> Vec<(&'static str, String)> {
    if !has_node_ports(json::text(service, "/spec/type")) {
        return Vec::new();
    }

    let ports: Vec<String> = of_spec(&service["spec"]).iter().map(i64::to_string).collect();
    vec![(FIELD, ports.join(","))]
}

fn has_node_ports(service_type: &str) -> bool {
    matches!(service_type, "NodePort" | "LoadBalancer")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::meta::{Key, Resource, Revision, Uid};
    use crate::record::{Body, Header};

    /// A Service with three node ports from `first` on.
    fn service(name: &str, first: i64, is_indexed: bool) -> Arc<Record> {
        let ports = json!([{"nodePort": first}, {"nodePort": first + 1}, {"port": 80}]);
        let object = json!({"metadata": {"name": name},
            "spec": {"type": "LoadBalancer", "ports": ports, "healthCheckNodePort": first + 2}});
        let mut values = if is_indexed { fields(&object) } else { Vec::new() };
        values.push(("spec.type", "LoadBalancer".to_owned()));

        let fields = values.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        Arc::new(Record {
            key: Key::new(&Resource::new("", "services"), "default", name).unwrap(),
            revision: Revision(1),
            header: Header { fields, ..Header::plain(Uid::new(name)) },
            body: Body::encode(&object).unwrap(),
        })
    }

    fn in_use(view: &View) -> Vec<i64> {
        let used = PortsInUse::new(view);
        (30_000..32_768).filter(|port| used.contains(*port)).collect()
    }

    #[test]
    fn the_ports_of_services_from_an_earlier_release_are_in_use_too() {
        let mut view = View::new();
        view.put(service("indexed", 30_000, true));
        view.put(service("earlier", 31_000, false));

        assert_eq!(in_use(&view), [30_000, 30_001, 30_002, 31_000, 31_001, 31_002]);
    }

    #[test]
    fn ports_are_free_once_their_service_changes_or_is_gone() {
        for is_indexed in [true, false] {
            let mut view = View::new();
            view.put(service("web", 30_000, is_indexed));

            let changed = service("web", 30_002, true);
            view.put(Arc::clone(&changed));
            assert_eq!(in_use(&view), [30_002, 30_003, 30_004]);

            view.remove(&changed.key, Revision(2));
            assert_eq!(in_use(&view), [] as [i64; 0]);
        }
    }
}
