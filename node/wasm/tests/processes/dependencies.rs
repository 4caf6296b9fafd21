//! Real guests as the isolated dependencies of a Spin component.

use std::net::TcpListener;
use std::sync::mpsc::channel;

use spin::{Composition, Dependency, Inheritance};
use wasm::{Part, Preopen, WorkerSpec, compose, compose_isolated, inspect};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use crate::http::{post, serve_guest, upstream_server};
use crate::sql::assert_contains;
use crate::support::{TestEnv, fixture, spec};
use crate::worker::Worker;

pub(crate) fn read(guest: &str) -> Vec<u8> {
    std::fs::read(fixture(guest)).unwrap()
}

pub(crate) fn dependency(name: &str, source: Vec<u8>, items: &[&str]) -> Dependency<Vec<u8>> {
    let inherits = Inheritance::Only(items.iter().map(ToString::to_string).collect());
    Dependency { name: name.to_owned(), source, export: None, inherits }
}

/// Writes a composition, and returns its path.
pub(crate) fn write(env: &TestEnv, root: &[u8], composition: &Composition<Vec<u8>>) -> String {
    let path = env.dir.path().join("composed.wasm");
    std::fs::write(&path, compose_isolated(root, composition).unwrap()).unwrap();
    path.to_str().unwrap().to_owned()
}

/// The functions of [`command`] that run its guest.
const PARENT: &str = "(call $own)";
const DEPENDENCY: &str = "(call $library)";
const BOTH: &str = "(i32.or (call $own) (call $library))";

/// Writes a command that has a guest twice: as a part of itself, and as a dependency that inherits `items`.
fn command(env: &TestEnv, guest: &str, items: &[&str], calls: &str) -> String {
    let guest = read(guest);
    let run = inspect(&guest).unwrap().exports.into_iter().find(|name| name.starts_with("wasi:cli/run@")).unwrap();
    let signature = if run.contains("@0.3.") { "async (result (result))" } else { "(result (result))" };
    let text = format!(
        r#"(component
          (import "{run}" (instance $own (export "run" (func {signature}))))
          (import "test:app/library" (instance $library (export "run" (func {signature}))))
          (core func $own (canon lower (func $own "run")))
          (core func $library (canon lower (func $library "run")))
          (core module $main (import "" "own" (func $own (result i32))) (import "" "library" (func $library (result i32)))
            (func (export "run") (result i32) {calls}))
          (core instance $main (instantiate $main (with "" (instance (export "own" (func $own)) (export "library" (func $library))))))
          (func $run {signature} (canon lift (core func $main "run")))
          (instance $cli (export "run" (func $run)))
          (export "{run}" (instance $cli)))"#
    );
    let root = wat::parse_str(text).unwrap();
    let [root, own] = [&root, &guest].map(|bytes| Part { name: "parent", bytes, provides: None });
    let parent = compose(root, &[own]).unwrap();

    let library = Dependency { export: Some(run), ..dependency("test:app/library", guest, items) };
    write(env, &parent, &Composition { dependencies: vec![library], middleware: Vec::new() })
}

/// Runs a command, and returns both of its outputs.
pub(crate) fn run(env: &TestEnv, command: &str, arguments: &[&str], adjust: impl FnOnce(&mut WorkerSpec)) -> String {
    let mut spec = spec(command);
    spec.args.extend(arguments.iter().map(ToString::to_string));
    adjust(&mut spec);
    let finished = Worker::start(&spec, env.compiled(command)).wait_exit();
    assert!(finished.exit.code <= 1, "{:?} {}", finished.exit, finished.stderr);
    finished.stdout + &finished.stderr
}

/// Checks that the output has the parent's result once, and after it the dependency's.
#[track_caller]
fn check(output: &str, of_parent: &str, of_dependency: &str) {
    let rest = output.split_once(of_parent).map(|(_, rest)| rest);
    assert!(rest.is_some_and(|rest| rest.contains(of_dependency) && !rest.contains(of_parent)), "{output}");
}

pub(crate) fn only_the_parent_has_environment_files_and_sockets() {
    let (env, listener) = (TestEnv::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    std::fs::write(env.dir.path().join("greeting"), "hello").unwrap();
    let connect = format!("connect={}", listener.local_addr().unwrap().port());
    // This guest ends with `exit`, so it can run only once.
    let output = |items: &[&str], calls| {
        run(&env, &command(&env, "hello-cli.wasm", items, calls), &["cat=/data/greeting", &connect], |spec| {
            spec.env = vec![("TOKEN".to_owned(), "sesame".to_owned())];
            spec.preopens =
                vec![Preopen { host: env.dir.path().to_owned(), guest: "/data".to_owned(), read_only: true }];
            spec.grants.sockets = true;
        })
    };

    let granted = ["TOKEN=sesame", "file: hello", "connect: connected"];
    assert_contains(&output(&[], PARENT), &granted);
    assert_eq!(output(&[], DEPENDENCY).trim_end(), "arguments:");
    assert_contains(&output(&["environment"], DEPENDENCY), &["no directory holds /data/greeting", "access-denied"]);
    assert_contains(&output(&["environment", "files", "allowed_outbound_hosts"], DEPENDENCY), &granted);
}

pub(crate) fn only_the_parent_has_stores_and_databases() {
    let (env, store) = (TestEnv::new(), tempfile::tempdir().unwrap());
    let grant = |spec: &mut WorkerSpec| {
        crate::storage::grant(spec, store.path(), &["default"]);
        spec.grants.databases = vec!["default".to_owned()];
    };

    let storage = command(&env, "storage-cli.wasm", &["environment"], BOTH);
    for interface in ["wasi-draft2", "spin1", "spin2", "spin3", "wasmcloud", "blobs"] {
        let output = run(&env, &storage, &[interface, "default"], grant);
        check(&output, &format!("{interface}: ok"), &format!("{interface}: access-denied"));
    }

    let sql = command(&env, "sql-async.wasm", &["environment", "key_value_stores"], BOTH);
    check(&run(&env, &sql, &["sqlite", "default", "SELECT 7"], grant), "7\n", "access-denied");
}

/// Returns middleware that passes each request on.
fn forwarder() -> Vec<u8> {
    let mut resolve = wit_parser::Resolve::default();
    let (package, _) = resolve.push_dir(fixture("../c/filter/wit")).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let text = r#"(module (import "wasi:http/handler@0.3.0" "handle" (func $next (param i32 i32))) (memory (export "memory") 1)
        (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
        (func (export "wasi:http/handler@0.3.0#handle") (param i32) (result i32)
          (call $next (local.get 0) (i32.const 8)) (i32.const 8)))"#;
    let mut module = wat::parse_str(text).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    ComponentEncoder::default().module(&module).unwrap().encode().unwrap()
}

/// A server of WASI 0.2 whose handler is its import.
const DELEGATE: &str = r#"(component
    (import "wasi:http/types@0.2.0" (instance $types
      (export "incoming-request" (type (sub resource))) (export "response-outparam" (type (sub resource)))))
    (alias export $types "incoming-request" (type $request))
    (alias export $types "response-outparam" (type $response))
    (import "wasi:http/incoming-handler@0.2.0" (instance $handler
      (export "incoming-request" (type $in (eq $request))) (export "response-outparam" (type $out (eq $response)))
      (export "handle" (func (param "request" (own $in)) (param "response-out" (own $out))))))
    (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#;

pub(crate) fn only_the_parent_sends_requests_also_behind_middleware() {
    let call = |root: &[u8], dependencies, middleware| {
        let (env, (sender, _requests), (respond, responses)) = (TestEnv::new(), channel(), channel());
        respond.send(()).unwrap();
        let host = format!("127.0.0.1:{}", upstream_server(sender, responses));
        let guest = write(&env, root, &Composition { dependencies, middleware });
        let server = serve_guest(&guest, |spec| spec.grants.outgoing_hosts = vec![host.clone()]);
        post(server.port, &format!("/call?{host}"), "").1
    };

    let middleware = vec![dependency("middleware", forwarder(), &[]); 2];
    assert_eq!(call(&read("preview3-http.wasm"), vec![], middleware), "status 203");
    for (root, guest) in [(forwarder(), "preview3-http.wasm"), (wat::parse_str(DELEGATE).unwrap(), "http-cases.wasm")] {
        let denied = call(&root, vec![dependency("wasi:http", read(guest), &["variables"])], vec![]);
        assert!(denied.contains("is not permitted"), "{guest}: {denied}");
    }
}

pub(crate) fn no_import_of_any_guest_reaches_the_host() {
    let env = TestEnv::new();
    for guest in ["conformance-sockets", "grants", "messaging-client", "preview3-cli", "spin-services", "sql-async"] {
        let bytes = read(&format!("{guest}.wasm"));
        let run = inspect(&bytes).unwrap().exports.remove(0);
        let root = wat::parse_str(format!(r#"(component (import "{run}" (instance)))"#)).unwrap();
        let composition = Composition { dependencies: vec![dependency(&run, bytes, &[])], middleware: Vec::new() };
        let composed = std::fs::read(write(&env, &root, &composition)).unwrap();

        wit_component::decode(&composed).unwrap();
        let imports = inspect(&composed).unwrap().imports;
        let has_only_data =
            |name: &str| ["/rdbms-types@", "messaging/types@", "postgres/types@"].iter().any(|it| name.contains(it));
        let is_harmless = |name: &String| Inheritance::default().allows(name) || has_only_data(name);
        assert!(imports.iter().all(is_harmless), "{guest}: {imports:?}");
    }
}
