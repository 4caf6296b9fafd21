//! The node ports that Services use. They are indexed, so that an allocation need not decode all Services.

use std::collections::BTreeSet;

use api::json;
use api::meta::Resource;
use api::view::View;
use serde_json::Value;

/// Indexed field with the node ports of a Service, such as `30080,30443`. It is not for clients.
const FIELD: &str = "node-ports";

/// Returns the node ports in the `spec` of a Service, including that of the health check.
#[must_use]
pub fn of_spec(spec: &Value) -> BTreeSet<i64> {
    let ports = json::items(spec, "/ports").iter().map(|port| json::integer(port, "/nodePort"));
    ports.chain([json::integer(spec, "/healthCheckNodePort")]).filter(|number| *number != 0).collect()
}

/// Returns the node ports of all stored Services.
#[must_use]
pub fn in_use(view: &View) -> BTreeSet<i64> {
    let mut used = BTreeSet::new();
    for service in view.list(&Resource::new("", "services"), None) {
        if service.field("spec.type").is_some_and(has_node_ports)
            && let Ok(ports) = service.field_or_decode(FIELD, fields)
        {
            used.extend(ports.split(',').filter_map(|number| number.parse::<i64>().ok()));
        }
    }
    used
}

/// Returns the indexed field of a Service whose type has node ports.
pub(crate) fn fields(service: &Value) -> Vec<(&'static str, String)> {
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
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    #[test]
    fn the_ports_of_services_from_an_earlier_release_are_in_use_too() {
        let mut view = View::new();
        for (name, first) in [("indexed", 30_000), ("earlier", 31_000)] {
            let ports = json!([{"nodePort": first}, {"nodePort": first + 1}, {"port": 80}]);
            let service = json!({"metadata": {"namespace": "default", "name": name},
                "spec": {"type": "LoadBalancer", "ports": ports, "healthCheckNodePort": first + 2}});
            let mut record =
                api::header::unstored_record(crate::find_stored("", "services").unwrap(), &service).unwrap();
            if name == "earlier" {
                Arc::make_mut(&mut record).header.fields = [("spec.type".into(), "LoadBalancer".into())].into();
            }
            view.put(record);
        }

        assert_eq!(Vec::from_iter(in_use(&view)), [30_000, 30_001, 30_002, 31_000, 31_001, 31_002]);
    }
}
