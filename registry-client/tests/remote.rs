//! Pulls from registries and pushes to them: requests that are counted, credentials, certificates, and odd answers.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert")]

mod remote {
    mod lists;
    mod mirrors;
    pub(crate) mod mock_registry;
    mod redirects;
    mod scopes;
}

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use registry_client::image_builder::{ImageFile, linux_image};
use registry_client::manifest::{Manifest, ProcessConfig, host_architecture, media};
use registry_client::{BlobStore, Client, ClientConfig, Credentials, Digest, PulledImage, PushError};
use remote::mock_registry::{MockRegistry, Request, Response};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use serde_json::json;

fn client(config: &str) -> Client {
    drop(crypto::provider().install_default());
    Client::new(serde_json::from_str::<ClientConfig>(config).unwrap())
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// Builds an image with one file, and returns the digest of its manifest.
fn image(blobs: &BlobStore, content: &str) -> Digest {
    let file = ImageFile { path: "file".into(), mode: 0o644, content: content.into() };
    linux_image(blobs, &[file], ProcessConfig::default()).unwrap()
}

fn credentials(username: &str, password: &str) -> Credentials {
    Credentials { username: username.into(), password: password.into() }
}

/// Response to HEAD requests for manifests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HeadResponse {
    Digest,
    NoDigest,
    Refused,
    /// The connection ends without a response.
    Dropped,
}

/// Serves the content of a store, and an index under the tag `latest`.
fn serve_index(blobs: &Arc<BlobStore>, latest: &Arc<Mutex<Digest>>, head: HeadResponse) -> MockRegistry {
    let (blobs, latest) = (Arc::clone(blobs), Arc::clone(latest));
    MockRegistry::start(None, move |request, _| {
        let (method, path) = request.line.split_once(' ').unwrap();
        let name = path.rsplit('/').next().unwrap();
        let digest = if name == "latest" { latest.lock().unwrap().clone() } else { name.parse().unwrap() };
        let answer = Response::new(200, blobs.read(&digest).unwrap());
        match head {
            HeadResponse::Refused if method == "HEAD" => Response::new(405, ""),
            HeadResponse::Dropped if method == "HEAD" => Response::none(),
            HeadResponse::NoDigest => answer,
            HeadResponse::Digest | HeadResponse::Refused | HeadResponse::Dropped => {
                answer.with("Docker-Content-Digest", digest)
            }
        }
    })
}

/// Stores an index that has an image for this machine.
fn index(blobs: &BlobStore, manifest: &Digest) -> Digest {
    let size = blobs.read(manifest).unwrap().len();
    let platform = json!({"os": "linux", "architecture": host_architecture()});
    let entry = json!({"mediaType": media::MANIFEST, "digest": manifest, "size": size, "platform": platform});
    let index = json!({"schemaVersion": 2, "mediaType": media::INDEX, "manifests": [entry]});
    blobs.put(index.to_string().as_bytes()).unwrap()
}

/// Registries such as Docker Hub count the manifests that they send, and pods with the tag `latest` pull at each restart.
#[test]
fn a_manifest_is_fetched_once_until_its_tag_moves() {
    let (remote, local) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let blobs = Arc::new(BlobStore::open(remote.path()).unwrap());
    let images = ["old", "new"].map(|content| image(&blobs, content));
    for head in [HeadResponse::Digest, HeadResponse::NoDigest, HeadResponse::Refused, HeadResponse::Dropped] {
        let latest = Arc::new(Mutex::new(index(&blobs, &images[0])));
        let registry = serve_index(&blobs, &latest, head);
        let folder = local.path().join(format!("{head:?}"));
        let store = Arc::new(BlobStore::open(&folder).unwrap());
        let pull = || -> (PulledImage, Vec<String>) {
            let reference = format!("{}/app:latest", registry.address).parse().unwrap();
            let pulled =
                run(client("{}").caching_manifests(folder.join("manifests")).pull(&reference, None, &store, None))
                    .unwrap();
            let mut lines = registry.take_lines();
            lines.retain(|line| line.contains("/manifests/"));
            (pulled, lines)
        };
        let (ask, fetch) = ("HEAD /v2/app/manifests/latest", "GET /v2/app/manifests/latest");
        let by_digest = |digest: &Digest| format!("GET /v2/app/manifests/{digest}");
        let (pulled, requests) = pull();
        assert_eq!((pulled.digest, requests), (images[0].clone(), vec![fetch.into(), by_digest(&images[0])]));
        let (pulled, requests) = pull();
        assert_eq!(pulled.digest, images[0]);
        let expected = if head == HeadResponse::Digest { vec![ask.to_owned()] } else { vec![ask.into(), fetch.into()] };
        assert_eq!(requests, expected, "{head:?}");
        *latest.lock().unwrap() = index(&blobs, &images[1]);
        let (pulled, requests) = pull();
        assert_eq!(
            (pulled.digest, requests),
            (images[1].clone(), vec![ask.into(), fetch.into(), by_digest(&images[1])])
        );
    }
}

/// A registry with token authentication, whose tokens are valid for three requests.
fn answer_push(
    request: &Request,
    address: std::net::SocketAddr,
    storage: std::net::SocketAddr,
    used: &AtomicUsize,
) -> Response {
    if request.line == "POST /token" {
        let form = String::from_utf8(request.body.clone()).unwrap();
        let expected =
            ["grant_type=refresh_token", "refresh_token=IDENTITY", "scope=repository%3Ateam%2Fapp%3Apull%2Cpush"];
        if expected.iter().all(|pair| form.split('&').any(|given| given == *pair)) {
            return Response::new(200, json!({"access_token": used.load(Ordering::Relaxed).to_string()}).to_string());
        }
        return Response::new(401, form);
    }
    let count = used.load(Ordering::Relaxed);
    let token = request.header("authorization").and_then(|value| value.strip_prefix("Bearer ")?.parse::<usize>().ok());
    if token.is_none_or(|issued| count >= issued + 3) {
        let scope = "repository:team/app:pull";
        let challenge = format!("Bearer realm=\"http://{address}/token\",service=\"mock\",scope=\"{scope}\"");
        return Response::new(401, "").with("WWW-Authenticate", challenge);
    }
    used.fetch_add(1, Ordering::Relaxed);
    match request.line.split(' ').next() {
        Some("HEAD") => Response::new(404, ""),
        Some("POST") if count == 1 => Response::new(429, "").with("Retry-After", "0"),
        // The second blob goes to another host, as in registries with separate storage.
        Some("POST") if count > 4 => {
            Response::new(202, "").with("Location", format!("http://{storage}/put?signature=a%2Fb"))
        }
        Some("POST") => Response::new(202, "").with("Location", "/v2/team/app/blobs/uploads/1?state=s"),
        _ => Response::new(201, ""),
    }
}

#[test]
fn a_push_renews_its_token_waits_and_keeps_credentials_to_the_registry() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = BlobStore::open(dir.path()).unwrap();
    let digest = image(&blobs, "pushed");
    let manifest: Manifest = serde_json::from_slice(&blobs.read(&digest).unwrap()).unwrap();
    let storage = MockRegistry::start(None, |request, _| match request.line.as_str() {
        line if line.contains("/put?") => Response::new(307, "").with("Location", "/moved"),
        _ => Response::new(201, ""),
    });
    let (store, used) = (storage.address, AtomicUsize::new(0));
    let registry = MockRegistry::start(None, move |request, address| answer_push(request, address, store, &used));
    let reference = format!("{}/team/app:1", registry.address).parse().unwrap();
    let push = |credentials: Credentials| run(client("{}").push(&reference, Some(&credentials), &blobs, &digest, None));
    push(credentials("<token>", "IDENTITY")).unwrap();
    let requests = registry.take_requests();
    assert!(requests.iter().all(|request| request.header("user-agent").unwrap().starts_with("bireme/")));
    let accepted = |line: &str| requests.iter().rfind(|request| request.line.starts_with(line)).unwrap();
    let config = accepted("PUT /v2/team/app/blobs/uploads/1?state=s&digest=sha256%3A");
    assert_eq!(config.body, blobs.read(&manifest.config.digest).unwrap());
    assert_eq!(accepted("PUT /v2/team/app/manifests/1").body, blobs.read(&digest).unwrap());
    assert_eq!(accepted("PUT /v2/team/app/manifests/1").header("content-type"), Some(media::MANIFEST));
    let stored = storage.take_requests();
    let lines: Vec<&str> = stored.iter().map(|request| request.line.as_str()).collect();
    let layer = manifest.layers[0].digest.hex();
    assert_eq!(lines, [&*format!("PUT /put?signature=a%2Fb&digest=sha256%3A{layer}"), "PUT /moved"]);
    assert!(stored.iter().all(|request| request.header("authorization").is_none()), "{stored:?}");
    assert_eq!(stored[1].body, blobs.read(&manifest.layers[0].digest).unwrap());
    assert!(matches!(push(credentials("<token>", "wrong")), Err(PushError::Denied { .. })));
}

#[test]
fn a_push_presents_the_client_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (certificate, key) = (identity.cert.pem(), identity.signing_key.serialize_pem());
    let write = |name: &str, text: &str| -> String {
        let path: &Path = dir.path();
        std::fs::write(path.join(name), text).unwrap();
        path.join(name).display().to_string()
    };
    let (cert_file, key_file) = (write("cert.pem", &certificate), write("key.pem", &key));
    drop(crypto::provider().install_default());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(identity.cert.der().clone()).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto::provider().into()).build().unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(crypto::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
            PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
        );
    let registry = MockRegistry::start(Some(tls.unwrap()), |request, address| match request.line.split(' ').next() {
        Some("HEAD") => Response::new(404, ""),
        // Behind a proxy that ends TLS, registries may name this scheme.
        Some("POST") => Response::new(202, "").with("Location", format!("http://{address}/upload")),
        _ => Response::new(201, ""),
    });
    let blobs = BlobStore::open(&dir.path().join("blobs")).unwrap();
    let digest = image(&blobs, "certified");
    let address = registry.address.to_string();
    let push = |settings: BTreeMap<&str, &str>| {
        let config = json!({ address.clone(): settings }).to_string();
        let reference = format!("{address}/app:1").parse().unwrap();
        run(client(&config).push(&reference, None, &blobs, &digest, None))
    };
    push(BTreeMap::from([("caFile", &*cert_file), ("certFile", &cert_file), ("keyFile", &key_file)])).unwrap();
    assert_eq!(registry.take_lines().last().unwrap(), "PUT /v2/app/manifests/1");
}
