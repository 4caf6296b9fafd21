//! Plans for the objects of a view.

use std::sync::Arc;

use api::acme::{CertificateState, Scope};
use api::change::Change;
use api::meta::{Key, Resource, Revision, Timestamp, Uid};
use api::record::{Body, Header, Record};
use api::view::View;
use serde_json::{Value, json};

use crate::certificate::tls_secret;
use crate::inventory::{Inventory, RETRY_ANNOTATION};
use crate::plan::{Plan, Progress, RenewalAdvice, plan};
use crate::report;
use crate::state::{Attempts, CertificateHistory, Failure, NamespaceState, OpenOrder};
use crate::{AcmeConfig, AcmeSettings, DAY, HOUR, MINUTE, Seconds, renewal};

/// 2027-01-01, when the certificates of these tests begin. They are valid for 90 days.
const START: Seconds = 1_798_761_600;

struct World {
    view: View,
    config: AcmeConfig,
    progress: Progress,
    now: Seconds,
    revision: u64,
}

impl World {
    fn new() -> Self {
        let config = AcmeSettings { accept_terms_of_service: true, ..AcmeSettings::default() }.resolve().unwrap();
        Self { view: View::new(), config, progress: Progress::default(), now: START, revision: 0 }
    }

    /// Each object is younger than the one before, unless it has a creation time.
    fn put(&mut self, resource: &Resource, mut object: Value) {
        self.revision += 1;
        let created = Timestamp::from_second(START - DAY + self.revision.cast_signed()).unwrap();
        api::json::set_default(&mut object["metadata"], "creationTimestamp", api::time::format(created));
        let (namespace, name) = api::gateway::identity(&object);
        let key = Key::new(resource, &namespace, &name).unwrap();
        let (header, body) = (Header::plain(Uid::new(key.as_str())), Body::encode(&object).unwrap());
        self.view.put(Arc::new(Record { key, revision: Revision(self.revision), header, body }));
    }

    fn create(&mut self, change: Change) {
        let Change::Create { resource, object } = change else { panic!("{change:?}") };
        self.put(&resource, object);
    }

    fn put_ingress(&mut self, object: Value) {
        self.put(&Resource::new("networking.k8s.io", "ingresses"), object);
    }

    fn put_state(&mut self, namespace: &str, state: &NamespaceState) {
        let state = NamespaceState { directory: self.config.directory.clone(), ..state.clone() };
        self.create(state.write(namespace, None));
    }

    /// Stores a certificate as an order does, and returns its digest.
    fn issue(&mut self, namespace: &str, name: &str, host: &str) -> String {
        let mut parameters = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
        (parameters.not_before, parameters.not_after) =
            (rcgen::date_time_ymd(2027, 1, 1), rcgen::date_time_ymd(2027, 4, 1));
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let chain = parameters.self_signed(&key).unwrap().pem();
        let (secret, digest) = tls_secret(&chain, &key.serialize_pem(), &self.config.directory);
        self.create(secret.write((namespace, name), "kubernetes.io/tls", None));

        let history = CertificateHistory { issued: Some((digest.clone(), self.now)), attempts: None };
        self.put_state(
            namespace,
            &NamespaceState { certificates: [(name.to_owned(), history)].into(), ..Default::default() },
        );
        digest
    }

    fn plan(&self) -> Plan {
        plan(&Inventory::of(&self.view, Some(self.config.scope())), Some(&self.config), &self.progress, self.now)
    }

    fn states(&self) -> Vec<String> {
        self.plan()
            .statuses
            .iter()
            .map(|((namespace, name), it)| format!("{namespace}/{name} {:?}", it.state))
            .collect()
    }

    fn message(&self) -> String {
        self.plan().statuses.into_values().map(|status| status.message).collect()
    }

    fn put_attempts(&mut self, name: &str, attempts: Attempts) {
        let history = CertificateHistory { issued: None, attempts: Some(attempts) };
        self.put_state(
            "a",
            &NamespaceState { certificates: [(name.to_owned(), history)].into(), ..Default::default() },
        );
    }
}

/// An Ingress that asks for a certificate in a Secret of its own name.
fn ingress(namespace: &str, name: &str, host: &str) -> Value {
    json!({"metadata": {"namespace": namespace, "name": name, "annotations": {"kubernetes.io/tls-acme": "true"}},
        "spec": {"tls": [{"secretName": name, "hosts": [host]}], "rules": [{"host": host}]}})
}

fn plain_ingress(namespace: &str, host: &str) -> Value {
    json!({"metadata": {"namespace": namespace, "name": "plain"}, "spec": {"rules": [{"host": host}]}})
}

fn with_site() -> World {
    let mut world = World::new();
    world.put_ingress(ingress("a", "site", "a.example"));
    world
}

#[test]
fn a_namespace_has_one_order_at_a_time_and_an_interrupted_one_goes_first() {
    let mut world = with_site();
    let mut attempts = world.plan().orders.remove(0).attempts;
    world.put_ingress(ingress("a", "first", "a.example"));
    world.put_ingress(ingress("b", "site", "b.example"));
    assert_eq!(world.states(), ["a/first Ordering", "a/site Pending", "b/site Ordering"]);

    attempts.order = Some(OpenOrder { url: "https://ca/order/1".into(), key: String::new(), created: START });
    world.put_attempts("site", attempts);
    assert_eq!(world.states(), ["a/first Pending", "a/site Ordering", "b/site Ordering"]);
    assert_eq!(world.plan().orders[0].attempts.order.as_ref().unwrap().url, "https://ca/order/1");
}

#[test]
fn a_namespace_that_is_being_deleted_orders_nothing() {
    let mut world = with_site();
    world.put(&Resource::new("", "namespaces"), json!({"metadata": {"name": "a"}}));
    assert_eq!(world.plan().orders.len(), 1);

    let mut namespace = Record::clone(world.view.find("", "namespaces", "", "a").unwrap());
    namespace.header.deletion = Some(START);
    world.view.put(Arc::new(namespace));
    assert!(world.plan().orders.is_empty());
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_life_or_when_the_ca_advises() {
    let mut world = with_site();
    let digest = world.issue("a", "site", "a.example");
    world.now = START + 61 * DAY;
    let first = world.plan();
    assert_eq!((first.orders.len(), first.checks.len()), (0, 1), "the CA is asked first");

    let mut is_due = |renew_at: Option<Seconds>, now: Seconds| {
        world
            .progress
            .advice
            .insert(digest.clone(), RenewalAdvice { renew_at, explanation_url: None, next_check: now + 1 });
        world.now = now;
        world.plan().orders.pop().is_some_and(|order| order.is_renewal && !order.is_counted && order.replaces.is_some())
    };
    assert!(!is_due(None, START + 60 * DAY - 1) && is_due(None, START + 60 * DAY));
    assert!(!is_due(Some(START + 70 * DAY), START + 65 * DAY) && is_due(Some(START + DAY), START + DAY));
    assert!(is_due(Some(START + 200 * DAY), START + 85 * DAY), "advice cannot make it expire");
    assert!(!is_due(Some(START - DAY), START + MINUTE), "advice cannot cause one order after another");
}

#[test]
fn a_clock_that_is_far_ahead_does_not_renew_again_and_again() {
    let mut world = with_site();
    world.now = START + 400 * DAY;
    world.issue("a", "site", "a.example");
    world.now += DAY;
    let plan = world.plan();
    assert!(plan.orders.is_empty() && plan.checks.is_empty());
}

#[test]
fn another_name_or_ca_needs_a_new_certificate() {
    let mut world = with_site();
    world.issue("a", "site", "a.example");
    assert_eq!(world.states(), ["a/site Issued"]);
    world.config.directory.push_str("/other");
    assert!(world.plan().orders[0].replaces.is_none());

    let mut world = with_site();
    world.issue("a", "site", "b.example");
    assert!(!world.plan().orders[0].is_renewal);
}

#[test]
fn secrets_of_others_are_left_alone() {
    let secrets = Resource::new("", "secrets");
    for (pointer, value) in [("/data/tls.key", json!("AQ==")), ("/metadata/annotations", json!({}))] {
        let mut world = with_site();
        world.issue("a", "site", "a.example");
        let mut secret: Value = world.view.find("", "secrets", "a", "site").unwrap().decode().unwrap();
        *secret.pointer_mut(pointer).unwrap() = value;
        world.put(&secrets, secret);
        world.now = START + 100 * DAY;
        assert_eq!(world.states(), ["a/site Refused"]);
    }

    let mut world = with_site();
    let certificate = json!({"metadata": {"namespace": "a", "name": "x"}, "spec": {"secretName": "site"}});
    world.put(&Resource::new("cert-manager.io", "certificates"), certificate);
    assert!(world.states().is_empty());
}

#[test]
fn a_host_belongs_to_the_namespace_that_served_it_first_or_has_its_certificate() {
    let mut world = World::new();
    world.put_ingress(plain_ingress("z", "a.example"));
    world.put_ingress(ingress("a", "site", "a.example"));
    assert!(world.message().starts_with("the namespace z serves a.example"));

    // An older Ingress that is edited later takes nothing from the holder.
    world.issue("a", "site", "a.example");
    let mut edited = ingress("z", "plain", "a.example");
    edited["metadata"]["creationTimestamp"] = "2020-01-01T00:00:00Z".into();
    world.put_ingress(edited);
    assert_eq!(world.states(), ["a/site Issued", "z/plain Refused"]);
}

#[test]
fn a_name_without_a_rule_is_refused_if_another_namespace_serves_it() {
    for (served, expected) in
        [("a.example", "Refused"), ("*.example", "Refused"), ("", "Refused"), ("b.example", "Ordering")]
    {
        let mut world = World::new();
        let mut listing = ingress("a", "site", "a.example");
        listing["spec"]["rules"][0]["host"] = "own.example".into();
        world.put_ingress(listing);
        world.put_ingress(plain_ingress("z", served));
        assert_eq!(world.states(), [format!("a/site {expected}")], "{served}");
    }
}

#[test]
fn failures_back_off_below_the_limit_of_failed_validations() {
    let mut world = with_site();
    let mut times = Vec::new();
    while times.len() < 7 {
        let mut plan = world.plan();
        let Some(mut order) = plan.orders.pop() else {
            assert_eq!(world.message(), "no route to host");
            world.now = plan.wake.unwrap();
            continue;
        };
        times.push((world.now - START) / MINUTE);
        order.attempts.fail(Failure::Rejection, "no route to host".into(), 0, world.now);
        world.put_attempts("site", order.attempts);
    }
    assert_eq!(times, [0, 1, 5, 21, 85, 341, 701]);

    let mut retried = ingress("a", "site", "a.example");
    retried["metadata"]["annotations"][RETRY_ANNOTATION] = "1".into();
    world.put_ingress(retried);
    let mut order = world.plan().orders.remove(0);
    assert!(order.is_counted);
    order.attempts.fail(Failure::Outage, String::new(), 2 * DAY, world.now);
    assert_eq!(order.attempts.next, world.now + 2 * DAY, "the CA's Retry-After counts");
}

#[test]
fn a_namespace_that_has_used_its_share_waits_while_others_order() {
    let mut world = with_site();
    world.put_ingress(ingress("b", "site", "b.example"));
    world.put_state("a", &NamespaceState { orders: (START - 30..START).collect(), ..Default::default() });
    assert_eq!(world.states(), ["a/site Failed", "b/site Ordering"]);
    assert_eq!(world.plan().wake, Some(START - 30 + 3 * HOUR));

    let mut state = NamespaceState::default();
    (0..25).for_each(|nth| state.count_certificate(&[format!("{nth}.shop.a.example")].into(), START));
    world.put_state("a", &state);
    assert!(world.message().contains("25 new certificates for a.example"));
    let directory = std::mem::replace(&mut world.config.directory, "https://staging.example".into());
    assert_eq!(world.states(), ["a/site Ordering", "b/site Ordering"], "each CA has its own limits");
    state.count_for(&world.config.directory);
    assert!(state.domains.is_empty());

    world.config.directory = directory;
    world.now += 7 * DAY;
    assert_eq!(world.states(), ["a/site Ordering", "b/site Ordering"]);
}

#[test]
fn damaged_state_and_wildcards_are_refused_with_their_cause() {
    let mut world = with_site();
    let damaged =
        json!({"metadata": {"namespace": "kube-system", "name": "bireme-acme-orders.a"}, "data": {"v1.json": "e30="}});
    world.put(&Resource::new("", "secrets"), damaged);
    assert!(world.message().contains("kube-system/bireme-acme-orders.a is damaged"));

    world.put_ingress(ingress("a", "site", "*.a.example"));
    assert!(world.message().contains("use cert-manager"));
}

#[test]
fn version_1_of_the_state_is_read() {
    let text = r#"{"directory": "d", "orders": [1], "domains": {"a.example": [2]},
        "certificates": {"site": {"issued": ["ab", 3], "attempts":
        {"goal": "g", "retry": "r", "outages": 1, "rejections": 2, "last": 4, "next": 5, "error": "e",
         "order": {"url": "u", "key": "k", "created": 6}}}}}"#;
    let state: NamespaceState = serde_json::from_str(text).unwrap();
    assert_eq!(json!(state), serde_json::from_str::<Value>(text).unwrap());
}

#[test]
fn the_default_waits_for_a_named_secret_and_skips_existing_ones() {
    let mut world = World::new();
    let settings = AcmeSettings { accept_terms_of_service: true, by_default: true, ..AcmeSettings::default() };
    world.config = settings.resolve().unwrap();
    let mut named = ingress("a", "site", "a.example");
    named["metadata"] = json!({"namespace": "a", "name": "site", "creationTimestamp": "2027-01-01T00:00:00Z"});
    world.put_ingress(named);
    world.put_ingress(plain_ingress("b", "b.example"));
    assert_eq!(world.states(), ["a/site Pending", "b/acme-b.example Ordering"]);

    world.put(&Resource::new("", "secrets"), json!({"metadata": {"namespace": "a", "name": "site"}}));
    assert_eq!(world.states(), ["b/acme-b.example Ordering"]);
}

#[test]
fn a_leader_without_the_setting_says_so_once() {
    let world = with_site();
    let inventory = Inventory::of(&world.view, Some(Scope::Annotated));
    let plan = plan(&inventory, None, &world.progress, START);
    assert!(plan.statuses.values().all(|status| status.state == CertificateState::Refused) && plan.orders.is_empty());

    let mut announced = report::Announced::new();
    let changes = report::changes(&inventory, &plan, &mut announced);
    assert!(matches!(changes[..], [Change::Event { warning: true, .. }, Change::Patch { .. }]));
    assert!(matches!(report::changes(&inventory, &plan, &mut announced)[..], [Change::Patch { .. }]));
}

#[test]
fn the_time_of_renewal_lies_in_a_valid_window() {
    assert_eq!(renewal::choose(100, 110, "00000000000f"), Some(105));
    assert_eq!(renewal::choose(100, 100, "00000000000f"), None);
}

#[test]
fn an_ingress_that_no_longer_asks_is_told_that_its_certificate_is_not_served() {
    let mut world = World::new();
    let mut object = plain_ingress("a", "a.example");
    let status = json!([{"secret": "acme-a.example", "hosts": ["a.example"], "state": "Issued", "notAfter": "2027-04-01T00:00:00Z"}]);
    object["metadata"]["annotations"][api::acme::STATUS_ANNOTATION] = status.to_string().into();
    world.put_ingress(object);

    let inventory = Inventory::of(&world.view, Some(Scope::Annotated));
    let changes = report::changes(&inventory, &world.plan(), &mut report::Announced::new());
    let [Change::Event { warning: true, message, .. }, Change::Patch { .. }] = &changes[..] else {
        panic!("{changes:?}")
    };
    assert!(message.contains("acme-a.example is no longer renewed"), "{message}");
}
