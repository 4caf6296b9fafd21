//! The contents of certificates, and the choice among them.

use std::sync::Arc;

use serde_json::json;

use super::*;

const DAY: i64 = 24 * 3600;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// An Ingress with one rule and one entry in `spec.tls`. The name of a Secret is the name in its certificate.
fn ingress(namespace: &str, host: &str, listed: &[&str], secret: &str) -> Value {
    json!({"metadata": {"namespace": namespace},
        "spec": {"rules": [{"host": host}], "tls": [{"hosts": listed, "secretName": secret}]}})
}

/// The Secret for a host. A certificate has expired if the name of its Secret ends with `!`.
fn choose(ingresses: &[&Value], default: Option<&str>, host: &str) -> String {
    let ingresses: Vec<_> = ingresses.iter().map(|ingress| (*ingress, rule_hosts(ingress).collect())).collect();
    let default = default.map(|name| ("default".to_owned(), name.to_owned()));
    let index = CertificateIndex::new(&ingresses, default.as_ref(), |(_, name)| {
        let not_after = at(if name.ends_with('!') { 5 } else { 20 });
        let names = [name.trim_end_matches('!').to_owned()].into();
        (!name.is_empty()).then(|| Arc::new(CertificateInfo { names, not_before: at(0), not_after }))
    });
    index.choose(host, at(10)).map(|it| format!("{}/{}", it.secret.0, it.secret.1)).unwrap_or_default()
}

#[test]
fn a_wildcard_serves_other_namespaces_for_one_label() {
    let all = [&ingress("a", "a.test", &["a.test"], "*.test"), &ingress("b", "b.test", &["b.test"], "")];
    assert_eq!(["b.test", "x.b.test", "test", ""].map(|host| choose(&all, None, host)), ["a/*.test", "", "", ""]);
}

#[test]
fn a_namespace_without_rules_for_a_host_replaces_no_certificate() {
    let without = ingress("shop", "shop.test", &[], "");
    for rule in ["other.test", ""] {
        for listed in ["shop.test", "other.test"] {
            let foreign = ingress("other", rule, &[listed], "shop.test");
            for secret in ["*.test", "shop.test!", "wrong.example"] {
                let own = ingress("shop", "shop.test", &[], secret);
                for all in [[&foreign, &own], [&own, &foreign]] {
                    assert_eq!(choose(&all, None, "shop.test"), format!("shop/{secret}"));
                }
            }
            assert_eq!(choose(&[&foreign, &without], Some("*.test"), "shop.test"), "default/*.test");
            assert_eq!(choose(&[&foreign, &without], Some("*.example"), "shop.test"), "other/shop.test");
            let shared = ingress("platform", "a.test", &[], "*.test");
            assert_eq!(choose(&[&shared, &foreign, &without], None, "shop.test"), "platform/*.test");
        }
    }
}

#[test]
fn of_namespaces_that_share_a_host_the_older_one_keeps_its_certificate() {
    let all = [&ingress("a", "shop.test", &[], "*.test!"), &ingress("b", "shop.test", &[], "shop.test")];
    assert_eq!(choose(&all, None, "shop.test"), "a/*.test!");

    let all = [&ingress("a", "*.test", &[], "*.test"), &ingress("b", "shop.test", &[], "shop.test")];
    assert_eq!(["shop.test", "x.test"].map(|host| choose(&all, Some("*.test"), host)), ["b/shop.test", "a/*.test"]);
}

#[test]
fn a_namespace_gets_its_best_certificate() {
    let worst_first = ["wrong.example", "*.test!", "shop.test!", "*.test", "shop.test"];
    let ingresses = worst_first.map(|secret| ingress("a", "shop.test", &["shop.test"], secret));
    for (last, expected) in worst_first.into_iter().enumerate() {
        let mut all: Vec<&Value> = ingresses[..=last].iter().collect();
        assert_eq!(choose(&all, None, "shop.test"), format!("a/{expected}"));
        all.reverse();
        assert_eq!(choose(&all, None, "shop.test"), format!("a/{expected}"));
    }
}

#[test]
fn a_listed_secret_with_other_names_is_the_last_resort() {
    let listed = [&ingress("a", "other.test", &["shop.test"], "wrong.example")];
    assert_eq!(choose(&listed, Some("x.example"), "shop.test"), "a/wrong.example");
    assert_eq!(choose(&listed, Some("*.test"), "shop.test"), "default/*.test");

    let for_all_hosts = [&ingress("a", "", &[], "wrong.example")];
    for host in ["shop.test", ""] {
        assert_eq!(choose(&for_all_hosts, None, host), "a/wrong.example");
        assert_eq!(choose(&for_all_hosts, Some("x.example"), host), "default/x.example");
    }
}

#[test]
fn names_and_dates_are_read_from_a_secret() {
    let read = |names: &[&str]| {
        let mut params =
            rcgen::CertificateParams::new(Vec::from_iter(names.iter().map(|it| (*it).to_owned()))).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, "common.test");
        params.not_after = rcgen::date_time_ymd(9999, 12, 31);
        let text =
            params.self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem();
        CertificateInfo::of_secret(&json!({"data": {"tls.crt": STANDARD.encode(format!("\u{feff}{text}"))}})).unwrap()
    };
    let info = read(&["Shop.test", "*.shop.test", "192.0.2.1"]);
    assert_eq!(Vec::from_iter(&info.names), ["*.shop.test", "shop.test"]);
    assert_eq!(info.not_after, Timestamp::MAX);
    assert_eq!(Vec::from_iter(read(&[]).names), ["common.test"]);
    assert_eq!(CertificateInfo::of_secret(&json!({"data": {"tls.crt": "eA=="}})), None);
}

#[test]
fn the_warning_comes_after_a_renewal_was_due() {
    for (lifetime, notice) in [(10 * DAY, DAY), (90 * DAY, 9 * DAY), (3650 * DAY, 30 * DAY)] {
        let info = CertificateInfo { not_after: at(lifetime), ..CertificateInfo::default() };
        let reason = |now| info.expiry_problem(&NamespacedName::default(), at(now)).map(|(reason, _)| reason);
        let reasons = [lifetime - notice - 1, lifetime - notice, lifetime].map(reason);
        assert_eq!(reasons, [None, Some(EXPIRING), Some(EXPIRED)]);
    }
}

#[test]
fn tls_hosts_are_those_that_are_listed_and_served() {
    let hosts = |rule, listed: &[&str]| {
        let ingress = ingress("a", rule, listed, "s");
        Vec::from_iter(tls_hosts(&ingress).into_iter().map(|(host, _)| host)).join(" ")
    };
    assert_eq!([hosts("a.test", &[]), hosts("a.test", &["*.test"]), hosts("*.test", &["a.test"])], ["a.test"; 3]);
    assert_eq!([hosts("", &["a.test"]), hosts("", &[]), hosts("a.test", &["b.test"])], ["a.test", "", ""]);
}
