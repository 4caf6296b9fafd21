//! Tokens of an outside issuer, which is a server of this test on the loopback.

use std::path::Path;
use std::sync::{Arc, Mutex};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use seam::Seam;
use server::{RunningServer, Server, ServerConfig};
use store::{Store, StoreConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

/// Starts a server with this configuration of authentication.
pub(super) async fn start(dir: &Path, authentication: Value) -> (RunningServer, Store) {
    let authentication = serde_json::from_value(authentication).unwrap();
    let store = Store::open(StoreConfig::new(dir.join("store")), Seam::real()).await.unwrap();
    let config = ServerConfig { authentication, ..support::config(dir) };
    (Server::start(config, store.clone(), Seam::real()).await.unwrap(), store)
}

/// An issuer of tokens.
struct Issuer {
    url: String,
    /// Its certificate, which is its own authority; PEM.
    certificate: String,
    /// Its current keys as private keys, PEM, by their ids.
    keys: Arc<Mutex<Vec<(String, String)>>>,
    /// Paths that were requested.
    requests: Arc<Mutex<Vec<String>>>,
}

impl Issuer {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let own = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::from_pem_slice(own.signing_key.serialize_pem().as_bytes()).unwrap();
        let provider = Arc::new(crypto::provider());
        let tls = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let tls = tls.with_no_client_auth().with_single_cert(vec![CertificateDer::from(own.cert.der().to_vec())], key);
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls.unwrap()));
        let issuer = Self { url, certificate: own.cert.pem(), keys: Arc::default(), requests: Arc::default() };
        let (url, keys, requests) = (issuer.url.clone(), Arc::clone(&issuer.keys), Arc::clone(&issuer.requests));
        Seam::real().spawn("issuer", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let mut head = [0; 4096];
                let length = stream.read(&mut head).await.unwrap();
                let head = String::from_utf8_lossy(&head[..length]).into_owned();
                let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
                requests.lock().unwrap().push(path.clone());
                let document = match path.as_str() {
                    "/.well-known/openid-configuration" => json!({"issuer": url, "jwks_uri": format!("{url}/keys")}),
                    _ => json!({"keys": keys.lock().unwrap().iter().map(jwk).collect::<Vec<_>>()}),
                };
                let body = document.to_string();
                let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                stream.write_all(response.as_bytes()).await.unwrap();
                stream.shutdown().await.ok();
            }
        });
        issuer
    }

    /// Adds a key, and returns it.
    fn add_key(&self, id: &str) -> String {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
        self.keys.lock().unwrap().push((id.to_owned(), key.clone()));
        key
    }

    fn config(&self) -> Value {
        json!({"jwt": [{
            "issuer": {"url": self.url, "certificateAuthority": self.certificate, "audiences": ["kubectl"]},
            "claimValidationRules": [{"claim": "hd", "requiredValue": "example.com"}],
            "claimMappings": {"username": {"claim": "sub", "prefix": "login:"}, "groups": {"claim": "groups", "prefix": "login:"}},
        }]})
    }
}

fn jwk((id, key): &(String, String)) -> Value {
    let key = rcgen::KeyPair::from_pem(key).unwrap();
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let [x, y] = [x, y].map(|coordinate| URL_SAFE_NO_PAD.encode(coordinate));
    json!({"kty": "EC", "crv": "P-256", "kid": id, "use": "sig", "x": x, "y": y})
}

#[tokio::test]
async fn tokens_of_an_outside_issuer_are_accepted() {
    let issuer = Issuer::start().await;
    let key = issuer.add_key("first");
    let dir = tempfile::tempdir().unwrap();
    let (running, store) = start(dir.path(), issuer.config()).await;
    let kubeconfig = running.admin_kubeconfig().unwrap();
    let (admin, anonymous) = (Client::of(&kubeconfig), Client::anonymous(&kubeconfig));
    let now = Seam::real().now().as_second();
    let claims = |more: Value| {
        let mut claims = json!({"iss": issuer.url, "aud": "kubectl", "exp": now + 600, "sub": "jane", "hd": "example.com",
            "groups": ["dev"]});
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        claims
    };
    let valid = sign(&key, &claims(json!({})));
    for _ in 0..3 {
        assert_eq!(code_with(&anonymous, &valid).await, 200);
    }
    assert_eq!(issuer.requests.lock().unwrap().len(), 2, "the keys are fetched once");
    let reviewed = review(&admin, json!({"token": valid})).await;
    let user = json!({"username": "login:jane", "groups": ["login:dev", "system:authenticated"]});
    assert_eq!(reviewed["user"], user);

    let refused = [
        sign(&key, &claims(json!({"hd": "example.org"}))),
        sign(&key, &claims(json!({"exp": now - 600}))),
        sign(&key, &claims(json!({"aud": "other"}))),
        sign(&key, &claims(json!({"iss": "https://localhost:1"}))),
    ];
    for token in refused {
        assert_eq!(code_with(&anonymous, &token).await, 401, "{}", super::claims(&token));
    }
    assert_eq!(issuer.requests.lock().unwrap().len(), 2, "refused tokens do not reach the issuer");
    let forged = sign(
        &rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
        &claims(json!({})),
    );
    assert_eq!(code_with(&anonymous, &forged).await, 401);
    running.shutdown().await;
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_key_that_is_replaced_without_a_new_id_is_fetched() {
    let issuer = Issuer::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(StoreConfig::new(dir.path().join("store")), Seam::real()).await.unwrap();
    let config = ServerConfig {
        authentication: serde_json::from_value(issuer.config()).unwrap(),
        ..support::config(dir.path())
    };
    let (seam, clock) = Seam::real().with_adjustable_clock();
    let running = Server::start(config, store.clone(), seam.clone()).await.unwrap();
    let anonymous = Client::anonymous(&running.admin_kubeconfig().unwrap());
    let claims = json!({"iss": issuer.url, "aud": "kubectl", "exp": seam.now().as_second() + 3600, "sub": "jane",
        "hd": "example.com"});

    let old = sign(&issuer.add_key(""), &claims);
    assert_eq!(code_with(&anonymous, &old).await, 200);
    issuer.keys.lock().unwrap().clear();
    let new = sign(&issuer.add_key(""), &claims);
    clock.advance(std::time::Duration::from_secs(10));
    assert_eq!(code_with(&anonymous, &new).await, 200);

    let (started, before) = (seam.moment(), issuer.requests.lock().unwrap().len());
    for _ in 0..5 {
        assert_eq!(code_with(&anonymous, &old).await, 401);
    }
    let fetches = (issuer.requests.lock().unwrap().len() - before) as u64 / 2;
    assert!(fetches <= 1 + seam.moment().since(started).as_secs() / 10, "at most one fetch in ten seconds");
    running.shutdown().await;
    store.close().await.unwrap();
}
