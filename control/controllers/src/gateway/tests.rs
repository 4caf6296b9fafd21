//! The status of Gateways, routes and policies after the controller has settled.

use api::gateway::{CONTROLLER, NODE_STATUS_ANNOTATION};

use super::*;
use crate::test_support::{NOW, at, lines, merge, put, put_custom, time};

/// Objects, to which the changes of the controller are applied.
struct Cluster {
    view: View,
    events: Vec<String>,
}

impl Cluster {
    /// A cluster with the CRDs, the Service `web`, and a node on which port 80 is open.
    fn new() -> Self {
        let mut cluster = Self { view: View::new(), events: Vec::new() };
        for plural in [CLASSES, GATEWAYS, ROUTES] {
            let name = format!("{plural}.{GROUP}");
            put_custom(
                &mut cluster.view,
                custom_definition::GROUP,
                custom_definition::PLURAL,
                &json!({"metadata": {"name": name}}),
            );
        }
        let mut service = object("Service", "web", json!({"ports": [{"name": "http", "port": 80}]}));
        service["apiVersion"] = "v1".into();
        put(&mut cluster.view, service, 1);
        cluster.report(&json!({"ports": {"80": null}}));
        cluster.settle();
        cluster
    }

    fn report(&mut self, status: &Value) {
        let node = json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": "n1", "annotations": {NODE_STATUS_ANNOTATION: status.to_string()}},
            "status": {"conditions": [{"type": "Ready", "status": "True"}],
                "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
        put(&mut self.view, node, 1);
    }

    fn add(&mut self, plural: &str, object: &Value) {
        put_custom(&mut self.view, GROUP, plural, object);
    }

    fn gateway(&mut self, name: &str, mut spec: Value) {
        spec["gatewayClassName"] = CLASS.into();
        json::set_default(&mut spec, "listeners", json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
        self.add(GATEWAYS, &object("Gateway", name, spec));
    }

    fn route(&mut self, name: &str, rules: &Value) {
        self.add(ROUTES, &object("HTTPRoute", name, json!({"parentRefs": [{"name": "g"}], "rules": rules})));
    }

    fn decide(&self, second: i64) -> Decision {
        decide(&self.view, &all(&self.view)[0], at(second)).unwrap()
    }

    /// Applies decisions until there is no change left.
    fn settle(&mut self) {
        for round in 0..6 {
            let mut is_settled = true;
            for step in self.decide(NOW + round).steps {
                is_settled &= matches!(step.change, Change::Event { .. });
                self.apply(step.change);
            }
            if is_settled {
                return;
            }
        }
        panic!("the controller keeps writing: {:?}", lines(&self.decide(NOW)));
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Create { resource, mut object } => {
                if &*resource.plural == "services" {
                    object["spec"]["clusterIPs"] = json!(["10.0.0.9"]);
                }
                put_custom(&mut self.view, &resource.group, &resource.plural, &object);
            }
            Change::Patch { key, patch, .. } => {
                let mut object: Value = self.view.get(&key).unwrap().decode().unwrap();
                merge(&mut object, &patch);
                put_custom(&mut self.view, key.group(), key.plural(), &object);
            }
            Change::Delete { key, .. } => drop(self.view.remove(&key, self.view.revision())),
            Change::Event { message, .. } => self.events.push(message),
            other => panic!("{other:?}"),
        }
    }

    fn status(&mut self, plural: &str, name: &str) -> Value {
        self.settle();
        self.view.find(GROUP, plural, "shop", name).unwrap().decode::<Value>().unwrap()["status"].take()
    }

    fn list(&self, group: &str, plural: &str) -> Vec<Value> {
        self.view.list(&Resource::new(group, plural), None).map(|record| record.decode().unwrap()).collect()
    }
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    let mut object =
        json!({"kind": kind, "metadata": {"name": name, "namespace": "shop", "uid": name, "generation": 1}});
    object["spec"] = spec;
    object
}

/// The conditions of a status, without those that have their expected value.
fn problems(status: &Value) -> String {
    let conditions = json::items(status, "/conditions").iter();
    let unusual = conditions.filter(|it| it["reason"] != it["type"] && it["reason"] != "NoConflicts");
    let line = |it| format!("{}={} {}", json::text(it, "/type"), json::text(it, "/status"), json::text(it, "/reason"));
    unusual.map(line).collect::<Vec<_>>().join(", ")
}

fn to_web() -> Value {
    json!([{"backendRefs": [{"name": "web", "port": 80}]}])
}

#[test]
fn a_working_gateway_reports_its_addresses_and_routes_once() {
    let mut cluster = Cluster::new();
    let listeners =
        json!([{"name": "http", "port": 80, "protocol": "HTTP"}, {"name": "db", "port": 5432, "protocol": "TCP"}]);
    cluster.gateway("g", json!({"listeners": listeners}));
    cluster.route("r", &to_web());

    let status = cluster.status(GATEWAYS, "g");
    assert_eq!(problems(&status), "Accepted=True ListenersNotValid");
    assert_eq!(status["addresses"], json!([{"type": "IPAddress", "value": "192.0.2.1"}]));
    assert_eq!(
        (problems(&status["listeners"][0]), &status["listeners"][0]["attachedRoutes"]),
        (String::new(), &json!(1))
    );
    assert_eq!(problems(&status["listeners"][1]), "Accepted=False UnsupportedProtocol, Programmed=False Invalid");
    assert_eq!(status["conditions"][0]["lastTransitionTime"], time(NOW));
    assert_eq!(cluster.decide(NOW + 60), Decision::nothing());
}

#[test]
fn a_gateway_that_cannot_work_says_so() {
    let listener = |port: u16, protocol: &str| {
        let tls = json!({"certificateRefs": [{"name": "junk"}]});
        json!({"listeners": [{"name": "l", "port": port, "protocol": protocol, "tls": tls}]})
    };
    let mut mutual = listener(80, "HTTPS");
    mutual["tls"] = json!({"frontend": {"default": {"validation": {"caCertificateRefs": [{"name": "none"}]}}}});
    let refused = "Accepted=False ListenersNotValid, Programmed=False Invalid";

    for (spec, gateway, first_listener) in [
        (listener(80, "UDP"), refused, "Accepted=False UnsupportedProtocol"),
        (listener(81, "HTTP"), refused, "Accepted=False PortUnavailable"),
        (listener(82, "HTTP"), "Programmed=False Pending", "Programmed=False Pending"),
        (mutual, refused, "Accepted=False NoValidCACertificate"),
        (
            listener(80, "HTTPS"),
            "Accepted=True ListenersNotValid, Programmed=False Invalid",
            "Programmed=False Invalid, ResolvedRefs=False InvalidCertificateRef",
        ),
        (
            json!({"infrastructure": {"parametersRef": {"name": "none"}}}),
            "Accepted=False InvalidParameters, Programmed=False Invalid",
            "Programmed=False Invalid",
        ),
        (json!({"addresses": [{"value": "192.0.2.99"}]}), "Programmed=False AddressNotUsable", ""),
        (json!({"addresses": [{"value": "192.0.2.1"}]}), "", ""),
    ] {
        let mut cluster = Cluster::new();
        cluster.report(&json!({"ports": {"80": null, "81": "cannot serve port 81"}}));
        let junk = json!({"metadata": {"name": "junk", "namespace": "shop"}, "data": {"tls.crt": "anVuaw==", "tls.key": "anVuaw=="}});
        put_custom(&mut cluster.view, "", "secrets", &junk);
        cluster.gateway("g", spec.clone());

        let status = cluster.status(GATEWAYS, "g");
        assert_eq!(problems(&status), gateway, "{spec}");
        assert!(problems(&status["listeners"][0]).starts_with(first_listener), "{spec}: {status}");
    }
}

#[test]
fn a_conflicting_gateway_has_a_service_until_the_conflict_ends() {
    let mut cluster = Cluster::new();
    cluster.gateway("g", json!({}));
    cluster.gateway("h.2", json!({"infrastructure": {"annotations": {"pool": "office"}}}));
    assert_eq!(problems(&cluster.status(GATEWAYS, "h.2")), "Programmed=False Pending");

    let service = cluster.list("", "services").remove(0);
    let port = &service["spec"]["ports"][0]["targetPort"];
    assert_eq!(service["metadata"]["annotations"]["pool"], "office");
    assert_eq!(json::text(&service, "/metadata/name").rsplit_once('-').unwrap().0, "gateway-h-2");

    cluster.report(&json!({"ports": {"80": null, port.to_string(): null}}));
    let status = cluster.status(GATEWAYS, "h.2");
    assert_eq!((problems(&status).as_str(), json::text(&status, "/addresses/0/value")), ("", "10.0.0.9"));
    let slice = cluster.list("discovery.k8s.io", "endpointslices").remove(0);
    assert_eq!((&slice["endpoints"][0]["addresses"][0], &slice["ports"][0]["port"]), (&json!("192.0.2.1"), port));

    cluster.apply(crate::objects::delete(cluster.view.find(GROUP, GATEWAYS, "shop", "g").unwrap()));
    assert_eq!(cluster.status(GATEWAYS, "h.2")["addresses"][0]["value"], "192.0.2.1");
    assert_eq!((cluster.list("", "services").len(), cluster.list("discovery.k8s.io", "endpointslices").len()), (1, 0));
}

#[test]
fn routes_report_what_does_not_work() {
    let extension = json!({"filters": [{"type": "ExtensionRef"}]});
    let header = json!({"type": "RegularExpression", "name": "a", "value": "(b"});
    for (rules, expected, message) in [
        (to_web(), "", ""),
        (json!([{"retry": {"attempts": 2}}]), "", "these fields have no effect: rules[0].retry"),
        (
            json!([{"backendRefs": [{"name": "web", "port": 8080}]}]),
            "ResolvedRefs=False BackendNotFound",
            "Service shop/web has no TCP port 8080; use one of 80",
        ),
        (json!([extension]), "Accepted=False UnsupportedValue", "filter ExtensionRef is not supported"),
        (json!([{}, extension]), "PartiallyInvalid=True UnsupportedValue", "Dropped Rule: rules[1]: filter"),
        (json!([{"matches": [{"headers": [header]}]}]), "Accepted=False UnsupportedValue", "(b is not a valid regular"),
    ] {
        let mut cluster = Cluster::new();
        cluster.gateway("g", json!({}));
        cluster.route("r", &rules);

        let parent = cluster.status(ROUTES, "r")["parents"][0].take();
        assert_eq!(problems(&parent), expected, "{rules}");
        assert!(format!("{parent}{:?}", cluster.events).contains(message), "{parent} {:?}", cluster.events);
    }
}

#[test]
fn parents_of_other_controllers_keep_their_place() {
    let mut cluster = Cluster::new();
    cluster.gateway("g", json!({}));
    let mut route = object("HTTPRoute", "r", json!({"parentRefs": [{"name": "g"}, {"name": "theirs"}]}));
    let entry = |name: &str, controller: &str| json!({"parentRef": {"name": name}, "controllerName": controller});
    route["status"]["parents"] =
        json!([entry("gone", CONTROLLER), entry("g", CONTROLLER), entry("theirs", "example.com/x")]);
    cluster.add(ROUTES, &route);

    let status = cluster.status(ROUTES, "r");
    let names: Vec<&str> =
        json::items(&status, "/parents").iter().map(|it| json::text(it, "/parentRef/name")).collect();
    assert_eq!(names, ["g", "theirs"]);
}

#[test]
fn backend_policies_report_to_the_gateways_that_use_their_service() {
    let mut cluster = Cluster::new();
    cluster.gateway("g", json!({}));
    cluster.route("r", &to_web());
    let system = json!({"wellKnownCACertificates": "System"});
    let missing = json!({"caCertificateRefs": [{"kind": "ConfigMap", "name": "none"}]});
    for (name, section, validation, expected) in [
        ("a", "", &system, ""),
        ("b", "", &system, "Accepted=False Conflicted"),
        ("c", "typo", &system, "Accepted=False TargetNotFound"),
        ("d", "http", &missing, "Accepted=False NoValidCACertificate, ResolvedRefs=False InvalidCACertificateRef"),
    ] {
        let target = json!({"kind": "Service", "name": "web", "sectionName": section});
        cluster.add(
            POLICIES,
            &object("BackendTLSPolicy", name, json!({"targetRefs": [target], "validation": validation})),
        );

        let ancestor = cluster.status(POLICIES, name)["ancestors"][0].take();
        assert_eq!((json::text(&ancestor, "/ancestorRef/name"), problems(&ancestor).as_str()), ("g", expected));
    }
}

#[test]
fn a_change_among_many_routes_is_one_decision_that_writes_only_what_differs() {
    let mut cluster = Cluster::new();
    cluster.gateway("g", json!({}));
    (0..200).for_each(|nth| cluster.route(&format!("r{nth}"), &to_web()));
    cluster.settle();

    cluster.route("new", &to_web());
    let after = cluster.view.find(GROUP, ROUTES, "shop", "new").cloned();
    let event = Event { revision: cluster.view.revision(), before: None, after };
    assert_eq!(due(&cluster.view, &event).len(), 1);
    assert_eq!(cluster.decide(NOW).steps.len(), 2, "the route, and the count of its Gateway");
}
