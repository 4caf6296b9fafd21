//! Which credentials reach which host when registries, mirrors and token servers redirect.

use std::net::SocketAddr;
use std::sync::Arc;

use registry_client::{BlobStore, Credentials};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::{Value, json};

use super::mock_registry::{MockRegistry, Request, Response};
use crate::{client, credentials, image, run};

/// The `Authorization` header for `user:secret`.
pub(super) const PASSWORD: &str = "Basic dXNlcjpzZWNyZXQ=";

fn challenge(token_server: SocketAddr) -> Response {
    Response::new(401, "").with("WWW-Authenticate", format!("Bearer realm=\"http://{token_server}/token\""))
}

pub(super) fn password_challenge() -> Response {
    Response::new(401, "").with("WWW-Authenticate", "Basic realm=\"mock\"")
}

fn redirect(request: &Request, origin: &str) -> Response {
    Response::new(307, "").with("Location", format!("{origin}{}", request.line.split_once(' ').unwrap().1))
}

/// Starts a registry that requires the password, and then redirects every request.
pub(super) fn front(tls: Option<ServerConfig>, origin: String) -> MockRegistry {
    MockRegistry::start(tls, move |request, _| match request.header("authorization") {
        Some(PASSWORD) => redirect(request, &origin),
        _ => password_challenge(),
    })
}

/// Starts a registry that requires a token, which it gives to anybody.
pub(super) fn public_registry() -> MockRegistry {
    MockRegistry::start(None, |request, address| match request.line.split_once(' ').unwrap() {
        (_, path) if path.starts_with("/token") => Response::new(200, r#"{"token": "public"}"#),
        _ if request.header("authorization") != Some("Bearer public") => challenge(address),
        ("HEAD", _) => Response::new(404, ""),
        ("POST", _) => Response::new(202, "").with("Location", "/upload"),
        _ => tags(),
    })
}

pub(super) fn tags() -> Response {
    Response::new(200, r#"{"tags": ["1"]}"#)
}

/// Lists the tags of a repository, and returns the first one or the error's message.
pub(super) fn first_tag(config: &Value, registry: &MockRegistry, login: &Credentials) -> String {
    let reference = format!("{}/app", registry.address).parse().unwrap();
    let tags = run(client(&config.to_string()).tags(&reference, Some(login)));
    tags.map_or_else(|error| error.to_string(), |mut tags| tags.remove(0))
}

/// Returns the distinct `Authorization` headers that a host has received.
pub(super) fn authorizations(host: &MockRegistry) -> Vec<String> {
    let requests = host.take_requests();
    let mut values: Vec<_> = requests.iter().filter_map(|it| it.header("authorization")).map(str::to_owned).collect();
    values.dedup();
    values
}

#[test]
fn each_host_gets_only_its_own_credentials() {
    let target = public_registry();
    let registry = front(None, format!("http://{}", target.address));
    let login = credentials("user", "secret");
    assert_eq!(first_tag(&json!({}), &registry, &login), "1");

    let dir = tempfile::tempdir().unwrap();
    let blobs = BlobStore::open(dir.path()).unwrap();
    let reference = format!("{}/app:1", registry.address).parse().unwrap();
    run(client("{}").push(&reference, Some(&login), &blobs, &image(&blobs, "moved"), None)).unwrap();
    assert_eq!(authorizations(&registry), [PASSWORD]);

    let mirrored = json!({registry.address.to_string(): {"mirrors": [format!("http://{}", target.address)]}});
    assert_eq!(first_tag(&mirrored, &registry, &login), "1");
    assert!(registry.take_lines().is_empty());
    assert_eq!(authorizations(&target), ["Bearer public"]);
}

#[test]
fn a_target_that_asks_for_the_password_is_named_and_a_loop_ends() {
    let login = credentials("user", "secret");
    let target = MockRegistry::start(None, |_, _| password_challenge());
    let origin = format!("http://{}", target.address);
    let error = first_tag(&json!({}), &front(None, origin.clone()), &login);
    assert!(error.contains(&format!("it redirects to {origin}")), "{error}");
    assert!(authorizations(&target).is_empty());

    let error = first_tag(&json!({}), &front(None, String::new()), &login);
    assert!(error.contains("more than 10 times"), "{error}");
}

#[test]
fn a_token_server_cannot_pass_credentials_on() {
    let other = public_registry();
    let origin = format!("http://{}", other.address);
    let token_server = MockRegistry::start(None, move |request, _| redirect(request, &origin));
    let realm = token_server.address;
    let registry = MockRegistry::start(None, move |request, _| match request.header("authorization") {
        Some("Bearer public") => tags(),
        _ => challenge(realm),
    });

    assert_eq!(first_tag(&json!({}), &registry, &credentials("user", "secret")), "1");
    assert_eq!(authorizations(&token_server), [PASSWORD]);
    assert!(authorizations(&other).is_empty());

    let error = first_tag(&json!({}), &registry, &credentials("<token>", "IDENTITY"));
    assert!(error.contains("must not get the identity token"), "{error}");
    assert!(other.take_lines().is_empty());
}

#[test]
fn a_client_certificate_stays_with_its_host_and_a_password_with_https() {
    drop(crypto::provider().install_default());
    let dir = tempfile::tempdir().unwrap();
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let [certificate, key] = ["cert.pem", "key.pem"].map(|name| dir.path().join(name));
    std::fs::write(&certificate, identity.cert.pem()).unwrap();
    std::fs::write(&key, identity.signing_key.serialize_pem()).unwrap();
    let mutual_tls = || {
        let mut roots = RootCertStore::empty();
        roots.add(identity.cert.der().clone()).unwrap();
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto::provider().into()).build().unwrap();
        let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
        let builder = ServerConfig::builder_with_provider(crypto::provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier);
        builder.with_single_cert(vec![identity.cert.der().clone()], key).unwrap()
    };
    let settings = json!({"caFile": certificate, "certFile": certificate, "keyFile": key});
    let config_for = |registry: &MockRegistry| json!({registry.address.to_string(): settings});
    let login = credentials("user", "secret");

    let target = MockRegistry::start(Some(mutual_tls()), |_, _| tags());
    let registry = front(Some(mutual_tls()), format!("https://{}", target.address));
    let mut config = config_for(&registry);
    assert_ne!(first_tag(&config, &registry, &login), "1");
    assert!(target.take_lines().is_empty());
    // The target inherits the registry's CA.
    config[target.address.to_string()] = json!({"certFile": certificate, "keyFile": key});
    assert_eq!(first_tag(&config, &registry, &login), "1");

    let plain = public_registry();
    let realm = plain.address;
    let registry = front(Some(mutual_tls()), format!("http://{realm}"));
    assert_eq!(first_tag(&config_for(&registry), &registry, &login), "1");
    let registry = MockRegistry::start(Some(mutual_tls()), move |_, _| challenge(realm));
    assert!(first_tag(&config_for(&registry), &registry, &login).contains("unencrypted"));
    assert_eq!(authorizations(&plain), ["Bearer public"]);
}
