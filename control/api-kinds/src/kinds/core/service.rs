//! Service: a stable name and address for a set of pods.

use api::field::Field;
use api::field_error::FieldError;
use api::kind::{Column, Flags, Kind, Strategy, Subresource};
use api::meta::Timestamp;
use api::{json, name, node_ports, service_selector};
use serde_json::{Value, json};

use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::service_spec::{self, ip_families};

mod allocated;
mod rules;
mod status;
mod update;
mod warnings;

const COLUMNS: &[Column] = &[
    NAME,
    column("Type", "string", "Type of the service."),
    column("Cluster-IP", "string", "Address inside the cluster."),
    column("External-IP", "string", "Addresses outside the cluster."),
    column("Port(s)", "string", "Ports, with node ports if there are any."),
    AGE,
    wide("Selector", "string", "Labels of the pods behind it."),
];

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        short_names: names(&["svc"]),
        categories: names(&["all"]),
        subresources: &[Subresource::Status, Subresource::Proxy],
        columns: COLUMNS.into(),
        selectable_fields: names(&["spec.clusterIP", "spec.type"]),
        flags: Flags { create_on_update: true, returns_deleted: true, ..Flags::default() },
        schema: "io.k8s.api.core.v1.Service",
        ..base("", "Service", "services", Service)
    }
}

#[derive(Debug)]
struct Service;

impl Strategy for Service {
    fn validate_name(&self, name: &str) -> Vec<String> {
        name::label(name)
    }

    fn set_defaults(&self, object: &mut Value) {
        if let Some(spec) = object.get_mut("spec") {
            default_spec(spec);
        }
        default_ip_modes(object);
    }

    fn prepare_create(&self, object: &mut Value) {
        json::set(object, "status", json!({"loadBalancer": {}}));
        allocated::sync_new_cluster_ips(object);
    }

    fn prepare_update(&self, object: &mut Value, old: &Value) {
        allocated::keep_allocated(object, old);
    }

    fn prepare_status(&self, object: &mut Value, _old: &Value) {
        default_ip_modes(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        rules::validate_service(object)
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        ip_families::validate_update(&spec, &old["spec"])
            .into_iter()
            .chain(update::validate_update(&spec, &old["spec"]))
            .collect()
    }

    fn validate_status(&self, object: &Value, _old: &Value) -> Vec<FieldError> {
        status::validate(object)
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        warnings::collect(object)
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let address = cells::or_placeholder(json::text(object, "/spec/clusterIP"), cells::NONE);
        vec![
            cells::name(object),
            json::text(object, "/spec/type").into(),
            address.into(),
            external_addresses(object).into(),
            ports(object).into(),
            cells::age(object, now),
            object.pointer("/spec/selector").map_or_else(|| cells::NONE.to_owned(), cells::key_values).into(),
        ]
    }

    fn selectable_values(&self, object: &Value) -> Vec<(&'static str, String)> {
        let field = |pointer| json::text(object, pointer).to_owned();
        let mut values = vec![("spec.clusterIP", field("/spec/clusterIP")), ("spec.type", field("/spec/type"))];
        values.extend(service_selector::fields(object));
        values.extend(node_ports::fields(object));
        values
    }
}

/// `80/TCP`, or `80:30115/TCP` with a node port.
fn ports(object: &Value) -> String {
    let ports = json::items(object, "/spec/ports").iter().map(|port| {
        let protocol = port["protocol"].as_str().unwrap_or("TCP");
        match port["nodePort"].as_i64().unwrap_or_default() {
            0 => format!("{}/{protocol}", port["port"]),
            node => format!("{}:{node}/{protocol}", port["port"]),
        }
    });
    cells::or_placeholder(&ports.collect::<Vec<_>>().join(","), cells::NONE).to_owned()
}

/// External addresses: those of the load balancer, `externalIPs`, or `externalName`.
fn external_addresses(object: &Value) -> String {
    let external_ips: Vec<&str> = json::items(object, "/spec/externalIPs").iter().filter_map(Value::as_str).collect();
    match json::text(object, "/spec/type") {
        "ExternalName" => json::text(object, "/spec/externalName").to_owned(),
        "LoadBalancer" => {
            let ingress = json::items(object, "/status/loadBalancer/ingress").iter();
            let balanced = ingress.filter_map(|ingress| ingress["ip"].as_str().or(ingress["hostname"].as_str()));
            let all: Vec<&str> = balanced.chain(external_ips).collect();
            cells::or_placeholder(&all.join(","), "<pending>").to_owned()
        }
        _ => cells::or_placeholder(&external_ips.join(","), cells::NONE).to_owned(),
    }
}

fn default_spec(spec: &mut Value) {
    /// Default timeout of `ClientIP` session affinity, in seconds.
    const AFFINITY_SECONDS: i64 = 10_800;
    if !spec.is_object() {
        return;
    }
    json::set_default(spec, "sessionAffinity", "None");
    match json::text(spec, "/sessionAffinity") {
        "None" => drop(spec.as_object_mut().and_then(|spec| spec.remove("sessionAffinityConfig"))),
        "ClientIP" if spec.pointer("/sessionAffinityConfig/clientIP/timeoutSeconds").is_none_or(Value::is_null) => {
            json::set(spec, "sessionAffinityConfig", json!({"clientIP": {"timeoutSeconds": AFFINITY_SECONDS}}));
        }
        _ => {}
    }
    json::set_default(spec, "type", "ClusterIP");
    for port in json::items_mut(spec, "ports") {
        json::set_default(port, "protocol", "TCP");
        let number = port["port"].clone();
        if port["targetPort"] == 0 || json::is_empty(&port["targetPort"]) {
            json::set(port, "targetPort", number);
        }
    }
    if service_spec::is_externally_accessible(spec) {
        json::set_default(spec, "externalTrafficPolicy", "Cluster");
    }
    if service_spec::is_load_balancer(spec) {
        json::set_default(spec, "allocateLoadBalancerNodePorts", true);
    }
    if service_spec::has_cluster_ip(spec) {
        json::set_default(spec, "internalTrafficPolicy", "Cluster");
    }
}

/// Sets the default `ipMode` of load balancer addresses.
fn default_ip_modes(object: &mut Value) {
    if service_spec::is_load_balancer(&object["spec"]) {
        let ingress = object.pointer_mut("/status/loadBalancer/ingress").and_then(Value::as_array_mut);
        for ingress in ingress.into_iter().flatten().filter(|ingress| !json::is_empty(&ingress["ip"])) {
            json::set_default(ingress, "ipMode", "VIP");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::with_defaults;

    fn created(spec: &Value) -> Value {
        let mut object =
            with_defaults(&Service, json!({"metadata": {"name": "s1", "namespace": "default"}, "spec": spec}));
        Service.prepare_create(&mut object);
        object
    }

    #[test]
    fn defaults_match_a_recorded_server() {
        let object = created(&json!({"ports": [{"port": 80}], "selector": {"app": "web"}}));
        let spec = json!({"ports": [{"protocol": "TCP", "port": 80, "targetPort": 80}], "selector": {"app": "web"},
            "type": "ClusterIP", "sessionAffinity": "None", "internalTrafficPolicy": "Cluster"});
        assert_eq!(object["spec"], spec);
        assert_eq!(object["status"], json!({"loadBalancer": {}}));
    }

    #[test]
    fn defaults_depend_on_the_type() {
        let balanced = created(&json!({"type": "LoadBalancer", "sessionAffinity": "ClientIP", "clusterIP": "fd00::1"}));
        let spec = json!({"type": "LoadBalancer", "sessionAffinity": "ClientIP", "externalTrafficPolicy": "Cluster",
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 10800}}, "internalTrafficPolicy": "Cluster",
            "allocateLoadBalancerNodePorts": true, "clusterIP": "fd00::1", "clusterIPs": ["fd00::1"]});
        assert_eq!(balanced["spec"], spec);
        let alias = created(&json!({"type": "ExternalName", "externalName": "a.b"}))["spec"].clone();
        assert_eq!(alias, json!({"type": "ExternalName", "externalName": "a.b", "sessionAffinity": "None"}));
    }

    #[test]
    fn rows_match_a_recorded_server() {
        let row = |spec: Value, status: Value| {
            let object = json!({"metadata": {"name": "np", "creationTimestamp": "1970-01-01T00:00:00Z"}, "spec": spec,
                "status": status});
            Value::from(Service.cells(&object, Timestamp::UNIX_EPOCH))
        };
        let ports = json!([{"port": 80, "nodePort": 30115}, {"port": 443, "nodePort": 30127, "protocol": "UDP"}]);
        let spec = json!({"type": "NodePort", "clusterIP": "10.96.99.251", "ports": ports, "selector": {"a": "b"}});
        let shown = json!(["np", "NodePort", "10.96.99.251", "<none>", "80:30115/TCP,443:30127/UDP", "0s", "a=b"]);
        assert_eq!(row(spec, json!({})), shown);
        let shown = json!(["np", "ExternalName", "<none>", "a.b", "<none>", "0s", "<none>"]);
        assert_eq!(row(json!({"type": "ExternalName", "externalName": "a.b"}), json!({})), shown);
        let balanced = json!({"type": "LoadBalancer", "clusterIP": "10.0.0.1", "externalIPs": ["9.9.9.9"]});
        let status = json!({"loadBalancer": {"ingress": [{"ip": "1.1.1.1"}, {"hostname": "h"}]}});
        assert_eq!(row(balanced, status)[3], "1.1.1.1,h,9.9.9.9");
        assert_eq!(row(json!({"type": "LoadBalancer"}), json!({}))[3], "<pending>");
    }
}
