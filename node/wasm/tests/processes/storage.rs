//! Guests that use key-value stores and blobs.

use std::io;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use backends::default_store::Location;
use backends::{Backends, RuntimeConfig};
use tempfile::TempDir;
use tokio::net::TcpStream;
use wasm::{Secret, WorkerSpec};

use crate::http::{TestServer, post, serve_guest};
use crate::support::{TestEnv, spec};
use crate::worker::{FinishedWorker, Worker};

/// A network without any servers.
struct NoNetwork;

#[async_trait]
impl backends::Network for NoNetwork {
    async fn connect(&self, _: &str, _: u16) -> io::Result<TcpStream> {
        Err(io::ErrorKind::NetworkUnreachable.into())
    }

    async fn tls(&self) -> io::Result<Arc<rustls::ClientConfig>> {
        Err(io::ErrorKind::NetworkUnreachable.into())
    }

    fn is_local(&self) -> bool {
        false
    }
}

/// Opens a default store in this process.
pub(crate) fn open_store(directory: &Path) -> (Backends, tokio::runtime::Runtime) {
    let location = Location::Directory(directory.to_owned());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    (Backends::new(RuntimeConfig::default(), Arc::new(NoNetwork), Some(location)), runtime)
}

/// Grants key-value stores and blob containers with these names, in a default store.
pub(crate) fn grant(spec: &mut WorkerSpec, directory: &Path, names: &[&str]) {
    spec.grants.key_value_stores = names.iter().map(ToString::to_string).collect();
    spec.grants.blob_containers = spec.grants.key_value_stores.clone();
    spec.backends.default_store = Some(Location::Directory(directory.to_owned()));
}

/// Runs the checks that `storage-cli` has for an interface.
fn run(env: &TestEnv, store: &TempDir, interface: &str, label: &str) -> FinishedWorker {
    let mut spec = spec("storage-cli.wasm");
    spec.args.extend([interface.to_owned(), label.to_owned()]);
    grant(&mut spec, store.path(), &["default", "unconfigured"]);
    Worker::start(&spec, env.compiled("storage-cli.wasm")).wait_exit()
}

#[track_caller]
pub(crate) fn check(server: &TestServer, path: &str, body: &str, status: u16, response: &str) {
    assert_eq!(post(server.port, path, body), (status, response.to_owned()), "{path}");
}

pub(crate) fn each_interface_works_with_a_grant_only() {
    let (env, store) = (TestEnv::new(), TempDir::new().unwrap());
    let expect = |interface: &str, label: &str, outcome: &str| {
        let result = run(&env, &store, interface, label);
        assert!(result.stdout.contains(&format!("{interface}: {outcome}\n")), "{}{:?}", result.stdout, result.exit);
        result.stderr
    };

    for (interface, unconfigured) in [
        ("wasi-draft2", "no-such-store"),
        ("spin1", "no-such-store"),
        ("spin2", "no-such-store"),
        ("spin3", "no-such-store"),
        ("wasmcloud", "ok"),
    ] {
        expect(interface, "default", "ok");
        expect(interface, "unconfigured", unconfigured);
        assert!(expect(interface, "private", "access-denied").contains("wasm.bireme.dev/key-value."));
    }
    expect("blobs", "default", "ok");
    assert!(expect("blobs", "private", "access-denied").contains("wasm.bireme.dev/blobs."));

    // A trap ends the stream, but must not complete the object.
    assert_ne!(run(&env, &store, "blobs-trap", "default").exit.code, 0);
    let (backends, runtime) = open_store(store.path());
    let objects = runtime.block_on(async { backends.blobs("default").await?.list("default", None).await });
    assert_eq!(objects.unwrap(), [""; 0]);
}

pub(crate) fn server_keeps_state_between_requests() {
    let store = TempDir::new().unwrap();
    let server = serve_guest("storage-http.wasm", |spec| grant(spec, store.path(), &["default", "a", "b"]));
    check_keys(&server);
    check_batches(&server);
    check_objects(&server);
    check_containers(&server);
}

fn check_keys(server: &TestServer) {
    check(server, "/kv/set//greeting", "hello", 200, "");
    check(server, "/kv/get/default/greeting", "", 200, "hello");
    check(server, "/kv/get/a/greeting", "", 404, "");
    check(server, "/kv/get/private/greeting", "", 500, "access-denied");
    check(server, "/kv/delete//greeting", "", 200, "");
    check(server, "/kv/exists//greeting", "", 200, "false");

    check(server, "/kv/increment//count", "", 200, "1");
    check(server, "/kv/increment//count/41", "", 200, "42");
    let overflow = format!("the increment is larger than {}", i64::MAX);
    check(server, &format!("/kv/increment//count/{}", u64::MAX), "", 500, &overflow);
    check(server, &format!("/kv/get//{}", "k".repeat(4097)), "", 500, "the key is larger than the limit of 4096 bytes");
}

fn check_batches(server: &TestServer) {
    check(server, "/kv/set-many/a/key/2100", "value", 200, "");
    let all = post(server.port, "/kv/keys/a", "").1;
    assert_eq!(all.lines().count(), 2100);

    // A cursor also works in another instance.
    let rest = post(server.port, "/kv/keys/a//2", "").1;
    assert!(!rest.is_empty() && rest.len() < all.len() && all.ends_with(&rest));
    check(server, "/kv/keys/a//99", "", 200, "");

    check(server, "/kv/delete-many/a/key/5", "", 200, "");
    check(server, "/kv/get-many/a/key/20", "", 200, "15");
    check(server, "/kv/get-many/a/key/10001", "", 500, "the batch has 10001 items, but the limit is 10000");
}

fn check_objects(server: &TestServer) {
    check(server, "/blob/put/a/x", "", 500, "the container \"a\" does not exist");
    check(server, "/blob/create/a", "", 200, "");
    check(server, "/blob/create/a", "", 200, "");

    // The content is larger than the window, so the guest has to wait for the backend.
    let line = "0123456789".repeat(400);
    for order in ["put", "put-early", "put-first"] {
        check(server, &format!("/blob/{order}/a/{order}/400"), &line, 200, "");
        check(server, &format!("/blob/size/a/{order}"), "", 200, "1600000");
    }
    check(server, "/blob/put-unfinished/a/put", "other", 200, "");
    assert!(post(server.port, "/blob/get-stream/a/put", "") == (200, line.repeat(400)));

    check(server, "/blob/get/a/put/2/4", "", 200, "234");
    check(server, "/blob/get/a/put/1599998/1600000", "", 200, "89");
    check(server, "/blob/get/a/put/5/2", "", 200, "");
    check(server, "/blob/get/a/none", "", 500, "the object \"none\" does not exist");
    check(server, "/blob/put/a/empty", "", 200, "");
    check(server, "/blob/get-stream/a/empty", "", 200, "");
    check(server, "/blob/list/a", "", 200, "empty\nput\nput-early\nput-first\n");
}

fn check_containers(server: &TestServer) {
    check(server, "/blob/put/a/x", "content", 200, "");
    check(server, "/blob/move/a/x/b/y", "", 500, "the container \"b\" does not exist");
    check(server, "/blob/create/b", "", 200, "");
    check(server, "/blob/move/a/x/a/x", "", 200, "");
    check(server, "/blob/move/a/x/b/y", "", 200, "");
    check(server, "/blob/exists/a/x", "", 200, "false");
    check(server, "/blob/copy/b/y/b/z", "", 200, "");
    check(server, "/blob/delete/b/y", "", 200, "");
    check(server, "/blob/get/b/z", "", 200, "content");

    for operation in ["create/c", "container-exists/c", "delete-container/c", "list/c", "copy/b/z/c/z", "move/c/z/b/z"]
    {
        let (status, message) = post(server.port, &format!("/blob/{operation}"), "");
        assert!(status == 500 && message.starts_with("access to the blob container \"c\" denied"), "{message}");
    }

    check(server, "/blob/clear/a", "", 200, "");
    check(server, "/blob/list/a", "", 200, "");
    check(server, "/blob/delete-container/b", "", 200, "");
    check(server, "/blob/container-exists/b", "", 200, "false");
}

pub(crate) fn mistyped_label_does_not_open_an_empty_store() {
    let store = TempDir::new().unwrap();
    let server = serve_guest("storage-http.wasm", |spec| {
        grant(spec, store.path(), &["sessions"]);
        spec.grants.blob_containers = vec!["*".to_owned()];
        spec.backends.runtime_config = Some(Secret::from(b"[key_value_store.session]\ntype = 'default'".to_vec()));
    });
    check(&server, "/kv/get/sessions/key", "", 500, "no-such-store");
    check(&server, "/kv/get//key", "", 500, "access-denied");
    check(&server, "/blob/create/any", "", 200, "");
}
