//! Tests the built-in registry against the distribution specification 1.1: the cases of its conformance suite, as
//! tables, over HTTP.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert")]

mod distribution {
    mod oci_client;
}

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use registry_client::archive::{self, ExportedImage};
use registry_client::image_builder::linux_image;
use registry_client::manifest::ProcessConfig;
use registry_client::serve::{Access, Registry, RegistryConfig, Rights};
use registry_client::{BlobStore, Digest, RepositoryStore};
use serde_json::{Value, json};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// Timeout of a response, and of cleaning up.
const TIMEOUT: Duration = Duration::from_secs(20);

struct TestRegistry {
    folder: tempfile::TempDir,
    store: Arc<RepositoryStore>,
    registry: Registry,
    tasks: tokio::runtime::Runtime,
}

impl TestRegistry {
    /// Number of files of unfinished uploads.
    fn partial_files(&self) -> usize {
        std::fs::read_dir(self.folder.path().join("blobs/partial")).unwrap().count()
    }
}

/// Starts a registry that everybody may use, after `change` has adapted its configuration.
fn serve(change: impl FnOnce(&mut RegistryConfig)) -> TestRegistry {
    let folder = tempfile::tempdir().unwrap();
    let blobs = Arc::new(BlobStore::open(&folder.path().join("blobs")).unwrap());
    let store = Arc::new(RepositoryStore::open(&folder.path().join("shelf"), blobs).unwrap());
    let tasks = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let mut config = RegistryConfig::plain("127.0.0.1:0".parse().unwrap(), Rights::Push);
    change(&mut config);
    let registry = tasks.block_on(Registry::start(config, Arc::clone(&store))).unwrap();
    TestRegistry { folder, store, registry, tasks }
}

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Response {
    fn header(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines().filter_map(|line| line.split_once(": "));
        lines.into_iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

fn send_request(address: SocketAddr, request: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut head = format!("{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n");
    head.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
    head.push_str(&format!("Content-Length: {}\r\n", body.len()));
    stream.write_all(format!("{head}\r\n").as_bytes()).unwrap();
    stream.write_all(body).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let end = response.windows(4).position(|window| window == b"\r\n\r\n").expect("a head");
    let head = String::from_utf8(response[..end].to_vec()).unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Response { status, head, body: response[end + 4..].to_vec() }
}

/// A request and its expected response. `@` in the path stands for the `Location` of the last response.
struct Step<'a> {
    request: String,
    headers: &'a [(&'a str, &'a str)],
    body: &'a [u8],
    status: u16,
    /// Expected headers, or `code` for the code of the error.
    expected: &'a [(&'a str, &'a str)],
}

fn step<'a>(request: impl Into<String>, status: u16) -> Step<'a> {
    Step { request: request.into(), headers: &[], body: b"", status, expected: &[] }
}

impl<'a> Step<'a> {
    fn with_body(self, headers: &'a [(&'a str, &'a str)], body: &'a [u8]) -> Self {
        Self { headers, body, ..self }
    }

    fn expects(self, expected: &'a [(&'a str, &'a str)]) -> Self {
        Self { expected, ..self }
    }
}

/// Sends the requests in order and checks the responses. Returns the last one.
#[track_caller]
fn run_steps(address: SocketAddr, steps: &[Step<'_>]) -> Response {
    let mut location = String::new();
    let mut last_response = None;
    for (index, step) in steps.iter().enumerate() {
        let request = step.request.replace('@', &location);
        let response = send_request(address, &request, step.headers, step.body);
        let body = String::from_utf8_lossy(&response.body);
        assert_eq!(response.status, step.status, "step {index}: {request}\n{}\n{body}", response.head);
        for (name, expected) in step.expected {
            let actual = match *name {
                "code" => response.json()["errors"][0]["code"].as_str().map(str::to_owned),
                name => response.header(name).map(str::to_owned),
            };
            assert_eq!(
                actual.as_deref(),
                Some(*expected),
                "step {index}: {request}: {name}\n{}\n{body}",
                response.head
            );
        }
        if let Some(next) = response.header("location") {
            next.clone_into(&mut location);
        }
        last_response = Some(response);
    }
    last_response.unwrap()
}

#[test]
fn a_blob_is_pushed_whole_in_chunks_or_by_mounting_it() {
    let server = serve(|_| {});
    let content = &b"0123456789"[..];
    let address = server.registry.address();
    let digest = Digest::of(content);
    let other = Digest::of(b"other");
    let blob = |repository: &str| format!("/v2/{repository}/blobs/{digest}");
    let begin = "POST /v2/a/b/blobs/uploads/";
    // Uploads in one request, with and without a session.
    run_steps(
        address,
        &[
            step("GET /v2/", 200),
            step(format!("HEAD {}", blob("a/b")), 404),
            step(format!("GET {}", blob("a/b")), 404).expects(&[("code", "BLOB_UNKNOWN")]),
            step(begin, 202),
            step(format!("PUT @?digest={digest}"), 201)
                .with_body(&[("Content-Type", "application/octet-stream")], content)
                .expects(&[("location", &blob("a/b")), ("docker-content-digest", digest.as_str())]),
            step(format!("HEAD {}", blob("a/b")), 200).expects(&[("content-length", "10")]),
            step(format!("POST /v2/one/blobs/uploads/?digest={digest}"), 201).with_body(&[], content),
            step(format!("POST /v2/one/blobs/uploads/?digest={other}"), 400)
                .with_body(&[], content)
                .expects(&[("code", "DIGEST_INVALID")]),
            step(begin, 202),
            step(format!("PUT @?digest={other}"), 400).with_body(&[], content).expects(&[("code", "DIGEST_INVALID")]),
        ],
    );
    // Uploads in chunks, one of which is sent twice, and as a stream.
    run_steps(
        address,
        &[
            step("POST /v2/chunks/blobs/uploads/", 202),
            step("PATCH @", 416).with_body(&[("Content-Range", "5-9")], &content[5..]),
            step("PATCH @", 202).with_body(&[("Content-Range", "0-4")], &content[..5]).expects(&[("range", "0-4")]),
            step("PATCH @", 416).with_body(&[("Content-Range", "0-4")], &content[..5]).expects(&[("range", "0-4")]),
            step("GET @", 204).expects(&[("range", "0-4")]),
            step(format!("PUT @?digest={digest}"), 201).with_body(&[("Content-Range", "5-9")], &content[5..]),
            step("POST /v2/chunks/blobs/uploads/", 202),
            step("PATCH @", 202).with_body(&[], &content[..5]),
            step("PATCH @", 202).with_body(&[], &content[5..]).expects(&[("range", "0-9")]),
            step("DELETE @", 204),
            step("PATCH @", 404).with_body(&[], content),
        ],
    );
    // Mounts a blob of another repository, if that has it.
    run_steps(
        address,
        &[
            step(format!("POST /v2/mounted/blobs/uploads/?mount={digest}&from=a%2Fb"), 201)
                .expects(&[("location", &blob("mounted"))]),
            step(format!("POST /v2/mounted/blobs/uploads/?mount={other}&from=a/b"), 202),
            step(format!("POST /v2/strange/blobs/uploads/?mount={digest}"), 202),
            step(format!("HEAD {}", blob("strange")), 404),
            step("DELETE @", 204),
            step("GET @", 404).expects(&[("code", "BLOB_UPLOAD_UNKNOWN")]),
            step("POST /v2/Upper/blobs/uploads/", 400).expects(&[("code", "NAME_INVALID")]),
            step(format!("DELETE {}", blob("mounted")), 202),
            step(format!("GET {}", blob("mounted")), 404),
        ],
    );
    // Downloads ranges.
    let part = |range: &str| send_request(address, &format!("GET {}", blob("a/b")), &[("Range", range)], b"");
    assert_eq!((part("bytes=2-4").status, part("bytes=2-4").body), (206, b"234".to_vec()));
    assert_eq!(part("bytes=7-").header("content-range"), Some("bytes 7-9/10"));
    assert_eq!((part("bytes=10-").status, part("lines=1").body), (416, content.to_vec()));
}

#[test]
fn clients_exchange_their_password_for_a_token_if_anybody_may_pull() {
    // bcrypt of `open sesame`.
    let users = "ci:$2b$04$khg0DUhUIha5VmVbQNyFZ.5AiS9lXHSWzU9u4u8msvKWEt/ittv1q";
    let certificate = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let server = serve(|config| {
        config.access = Access::from_htpasswd(users, None, Rights::Pull).unwrap();
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from(certificate.signing_key.serialize_der());
        let tls = rustls::ServerConfig::builder_with_provider(Arc::new(crypto::provider()));
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        config.tls = Some(Arc::new(tls.with_single_cert(vec![certificate.cert.der().clone()], key.into()).unwrap()));
    });
    let folder = server.folder.path();
    let trusted = folder.join("trusted");
    std::fs::create_dir(&trusted).unwrap();
    std::fs::write(trusted.join("ca.crt"), certificate.cert.pem()).unwrap();
    let image = linux_image(server.store.blobs(), &[], ProcessConfig::default()).unwrap();
    let archive = folder.join("image.tar");
    let reference = Some("app:1".parse().unwrap());
    let exports = [ExportedImage { digest: image.clone(), reference }];
    archive::write(&exports, server.store.blobs(), std::fs::File::create(&archive).unwrap()).unwrap();
    let source = format!("oci-archive:{}", archive.display());
    let destination = format!("docker://{}/app:1", server.registry.address());
    let skopeo = |verb: &str, prefix: &str, credentials: &str, locations: &[&str]| {
        let mut command = std::process::Command::new("skopeo");
        command.args(["--insecure-policy", verb]).arg(format!("--{prefix}cert-dir")).arg(&trusted);
        let login = if credentials.is_empty() {
            format!("--{prefix}no-creds")
        } else {
            format!("--{prefix}creds={credentials}")
        };
        let output = command.arg(login).args(locations).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    for credentials in ["", "ci:wrong"] {
        let (pushed, output) = skopeo("copy", "dest-", credentials, &[&source, &destination]);
        assert!(!pushed && output.contains("nauthorized"), "{credentials}: {output}");
    }
    let (pushed, output) = skopeo("copy", "dest-", "ci:open sesame", &["--preserve-digests", &source, &destination]);
    assert!(pushed, "{output}");
    let (pulled, output) = skopeo("inspect", "", "", &[&destination]);
    assert!(pulled && output.contains(image.as_str()), "{output}");
}

/// Pushes a blob and returns its descriptor.
fn descriptor(address: SocketAddr, repository: &str, media_type: &str, content: &[u8]) -> Value {
    let digest = Digest::of(content);
    run_steps(
        address,
        &[step(format!("POST /v2/{repository}/blobs/uploads/?digest={digest}"), 201).with_body(&[], content)],
    );
    json!({"mediaType": media_type, "digest": digest, "size": content.len()})
}

fn manifest(config: &Value, layers: &[Value]) -> Value {
    json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers})
}

#[test]
fn manifests_are_stored_unchanged_and_named_by_tags() {
    let server = serve(|_| {});
    let address = server.registry.address();
    let config = descriptor(address, "app", CONFIG, b"{}");
    let bytes = manifest(&config, &[]).to_string();
    let digest = Digest::of(bytes.as_bytes());
    let absent = json!({"mediaType": CONFIG, "digest": Digest::of(b"absent"), "size": 6});
    let incomplete = manifest(&absent, &[]).to_string();
    let path = |name: &str| format!("/v2/app/manifests/{name}");
    let headers = [("Content-Type", MANIFEST)];
    let bytes = bytes.as_bytes();
    let wrong = [("Content-Type", INDEX)];
    let long_body = vec![b' '; 5_000_000];
    let by_digest = path(digest.as_str());
    run_steps(
        address,
        &[
            step("GET /v2/app/manifests/.INVALID_MANIFEST_NAME", 404).expects(&[("code", "MANIFEST_UNKNOWN")]),
            step(format!("HEAD {}", path("v1")), 404),
            step("GET /v2/none/tags/list", 404).expects(&[("code", "NAME_UNKNOWN")]),
            step(format!("PUT {}", path("v1")), 400)
                .with_body(&headers, incomplete.as_bytes())
                .expects(&[("code", "MANIFEST_BLOB_UNKNOWN")]),
            step(format!("PUT {}", path("v1")), 400).with_body(&wrong, bytes).expects(&[("code", "MANIFEST_INVALID")]),
            step(format!("PUT {}", path("v1")), 400)
                .with_body(&headers, b"{}")
                .expects(&[("code", "MANIFEST_INVALID")]),
            step(format!("PUT {}", path("v1")), 413).with_body(&headers, &long_body),
            step(format!("PUT {by_digest}"), 400).with_body(&headers, b"{}").expects(&[("code", "DIGEST_INVALID")]),
            step(format!("PUT {by_digest}"), 201).with_body(&headers, bytes),
            step(format!("PUT {}", path("v1")), 201)
                .with_body(&headers, bytes)
                .expects(&[("docker-content-digest", digest.as_str()), ("location", &path("v1"))]),
            step(format!("HEAD {}", path("v1")), 200)
                .expects(&[("docker-content-digest", digest.as_str()), ("content-type", MANIFEST)]),
            step(format!("PUT {}", path("v2")), 201).with_body(&headers, bytes),
            step(format!("PUT {}", path("v3")), 201).with_body(&headers, bytes),
            step(format!("POST {}", path("v3")), 405),
        ],
    );
    for name in ["v1", digest.as_str()] {
        assert_eq!(send_request(address, &format!("GET {}", path(name)), &[], b"").body, bytes, "{name}");
    }
    let page = |query: &str| {
        let reply = send_request(address, &format!("GET /v2/app/tags/list{query}"), &[], b"");
        (reply.json()["tags"].clone(), reply.header("link").map(str::to_owned))
    };
    assert_eq!(page(""), (json!(["v1", "v2", "v3"]), None));
    assert_eq!(page("?n=2"), (json!(["v1", "v2"]), Some("</v2/app/tags/list?n=2&last=v2>; rel=\"next\"".to_owned())));
    assert_eq!((page("?n=2&last=v2"), page("?n=0")), ((json!(["v3"]), None), (json!([]), None)));
    assert_eq!(send_request(address, "GET /v2/_catalog", &[], b"").json(), json!({"repositories": ["app"]}));
    run_steps(
        address,
        &[
            step(format!("DELETE {}", path("v1")), 202),
            step(format!("GET {}", path("v1")), 404),
            step(format!("GET {}", path("v2")), 200),
            step(format!("DELETE {by_digest}"), 202),
            step(format!("GET {}", path("v2")), 404),
            step(format!("DELETE {by_digest}"), 404),
            // The blobs that only this manifest needed were deleted with it.
            step(format!("HEAD /v2/app/blobs/{}", config["digest"].as_str().unwrap()), 404),
        ],
    );
    assert!(server.store.pause_writes().unwrap().referenced.is_empty());
}

#[test]
fn referrers_of_a_manifest_are_listed() {
    let server = serve(|_| {});
    let address = server.registry.address();
    let config = descriptor(address, "app", CONFIG, b"{}");
    let subject = Digest::of(b"not pushed yet");
    let referrer = |artifact_type: &str| {
        let mut referrer = manifest(&config, &[]);
        referrer["subject"] = json!({"mediaType": MANIFEST, "digest": subject, "size": 14});
        referrer["artifactType"] = artifact_type.into();
        referrer["annotations"] = json!({"by": artifact_type});
        referrer.to_string()
    };
    for artifact_type in ["signature/x", "list/y"] {
        let bytes = referrer(artifact_type);
        let headers = [("Content-Type", MANIFEST)];
        let path = format!("PUT /v2/app/manifests/{}", Digest::of(bytes.as_bytes()));
        run_steps(
            address,
            &[step(path, 201).with_body(&headers, bytes.as_bytes()).expects(&[("oci-subject", subject.as_str())])],
        );
    }
    let list = |query: &str| send_request(address, &format!("GET /v2/app/referrers/{subject}{query}"), &[], b"");
    let artifact_types = |reply: &Response| {
        let mut artifact_types: Vec<String> = reply.json()["manifests"]
            .as_array()
            .unwrap()
            .iter()
            .map(|entry| entry["artifactType"].as_str().unwrap().to_owned())
            .collect();
        artifact_types.sort();
        artifact_types
    };
    let all = list("");
    assert_eq!(
        (artifact_types(&all), all.header("content-type")),
        (vec!["list/y".into(), "signature/x".into()], Some(INDEX))
    );
    let filtered = list("?artifactType=signature%2Fx");
    assert_eq!(
        (artifact_types(&filtered), filtered.header("oci-filters-applied")),
        (vec!["signature/x".into()], Some("artifactType"))
    );
    assert_eq!(filtered.json()["manifests"][0]["annotations"], json!({"by": "signature/x"}));
    run_steps(
        address,
        &[
            step("GET /v2/app/referrers/sha256:0", 400),
            step(format!("GET /v2/none/referrers/{subject}"), 200),
            step(format!("DELETE /v2/app/manifests/{}", Digest::of(referrer("list/y").as_bytes())), 202),
        ],
    );
    assert_eq!(artifact_types(&list("")), ["signature/x"]);
}

#[test]
fn an_upload_that_breaks_off_is_kept_until_its_timeout() {
    let break_off = |server: &TestRegistry| {
        let address = server.registry.address();
        let session = run_steps(address, &[step("POST /v2/app/blobs/uploads/", 202)]);
        let mut stream = TcpStream::connect(address).unwrap();
        let path = session.header("location").unwrap();
        let request = format!("PATCH {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nbegun");
        stream.write_all(request.as_bytes()).unwrap();
    };
    let patient = serve(|_| {});
    break_off(&patient);
    assert_eq!(patient.partial_files(), 1);

    let server = serve(|config| config.backend.upload_timeout = Duration::from_secs(2));
    break_off(&server);
    let started = Instant::now();
    while server.partial_files() > 0 {
        assert!(started.elapsed() < TIMEOUT, "the partial upload is still there");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn an_upload_that_exceeds_the_quota_leaves_no_file() {
    let server = serve(|config| config.backend.quota = Some(1000));
    let address = server.registry.address();
    let large = vec![1; 2000];
    let path = format!("POST /v2/app/blobs/uploads/?digest={}", Digest::of(&large));
    let reply = run_steps(address, &[step(path, 507).with_body(&[], &large).expects(&[("code", "DENIED")])]);
    assert!(reply.json()["errors"][0]["message"].as_str().unwrap().contains("1000 bytes"), "{reply:?}");
    assert_eq!(server.partial_files(), 0);
    descriptor(address, "app", CONFIG, &[1; 1000]);
    run_steps(address, &[step("POST /v2/app/blobs/uploads/", 507)]);
}

#[test]
fn a_client_that_sends_a_large_body_before_it_reads_learns_why_it_was_refused() {
    // More than the buffers of the sockets hold.
    let large = vec![1; 32 << 20];
    let path = format!("POST /v2/app/blobs/uploads/?digest={}", Digest::of(b"other"));
    let full = serve(|config| config.backend.quota = Some(1000));
    run_steps(full.registry.address(), &[step(&path, 507).with_body(&[], &large)]);
    let read_only = serve(|config| config.access = Access::everybody(Rights::Pull));
    run_steps(read_only.registry.address(), &[step(&path, 403).with_body(&[], &large)]);
}

#[test]
fn requests_that_break_off_free_their_place_in_the_backend() {
    let server = serve(|_| {});
    let address = server.registry.address();
    let blob = descriptor(address, "app", CONFIG, &vec![1; 8 << 20]);
    let request = format!("GET /v2/app/blobs/{} HTTP/1.1\r\nHost: x\r\n\r\n", blob["digest"].as_str().unwrap());
    // More than the backend serves at the same time.
    for _ in 0..1100 {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    }
}
