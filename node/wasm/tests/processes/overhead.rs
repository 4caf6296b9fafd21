//! Measures what the host adds to operations of guests: `cargo test --release -p wasm --test processes -- --ignored`.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;
use serde_json::json;
use tempfile::TempDir;

use crate::http::{TestServer, serve_guest};
use crate::instance_reuse::Client;
use crate::messaging::server::{Kind, Server};
use crate::storage::{check, grant, open_store};
use crate::worker::SPIN;

/// Number of operations in a round. A debug build only checks that the measurement works.
const OPERATIONS: u32 = if cfg!(debug_assertions) { 50 } else { 5_000 };

/// Number of rounds, of which the fastest counts.
const ROUNDS: usize = 15;

/// Size of the value that is read, in bytes.
const VALUE_SIZE: usize = 100;

/// Prints the duration of each operation for a native client and for a guest.
pub(crate) fn of_host_interfaces() {
    println!("{:<28} {:>10} {:>10} {:>6}", "operation", "native", "guest", "ratio");
    let [library, socket] = redis_get();
    for (name, (native, guest)) in [
        ("get from a local store", local_get()),
        ("get from Redis: redis-rs", library),
        ("get from Redis: bare socket", socket),
        ("chained call", chained_call()),
    ] {
        println!("{name:<28} {native:>10.1?} {guest:>10.1?} {:>6.2}", guest.div_duration_f64(native));
    }
}

/// Returns the duration of one operation in the fastest round of each function. They take turns, so that both see the
/// same load.
fn measure(mut first: impl FnMut(), mut second: impl FnMut()) -> (Duration, Duration) {
    let time = |round: &mut dyn FnMut()| {
        let started = Instant::now();
        round();
        started.elapsed() / OPERATIONS
    };
    (0..ROUNDS)
        .fold((Duration::MAX, Duration::MAX), |best, _| (best.0.min(time(&mut first)), best.1.min(time(&mut second))))
}

fn guest_gets(server: &TestServer) {
    check(server, &format!("/kv/repeat-get//key/{OPERATIONS}"), "", 200, "");
}

fn local_get() -> (Duration, Duration) {
    let directories = [(); 2].map(|()| TempDir::new().unwrap());
    let server = serve_guest("storage-http.wasm", |spec| grant(spec, directories[0].path(), &["default"]));
    check(&server, "/kv/set//key", &"x".repeat(VALUE_SIZE), 200, "");

    let (backends, runtime) = open_store(directories[1].path());
    let store = runtime.block_on(backends.key_value("default")).unwrap();
    runtime.block_on(store.set("key", vec![b'x'; VALUE_SIZE], None)).unwrap();
    let native = async || {
        for _ in 0..OPERATIONS {
            assert!(store.get("key").await.unwrap().is_some());
        }
    };

    measure(|| runtime.block_on(native()), || guest_gets(&server))
}

/// The native clients are the asynchronous client of redis-rs, and a blocking socket that does not parse the replies.
fn redis_get() -> [(Duration, Duration); 2] {
    let redis = Server::start(Kind::Redis, &[]);
    let server = serve_guest("storage-http.wasm", |spec| {
        spec.grants.key_value_stores = vec!["default".to_owned()];
        spec.backends.runtime_config = Some(redis.config().into_bytes().into());
    });
    check(&server, "/kv/set//key", &"x".repeat(VALUE_SIZE), 200, "");

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = redis::Client::open(("127.0.0.1", redis.port)).unwrap();
    let connection = runtime.block_on(client.get_multiplexed_async_connection()).unwrap();
    let gets = |mut connection: MultiplexedConnection| async move {
        for _ in 0..OPERATIONS {
            let value: Vec<u8> = redis::cmd("GET").arg("key").query_async(&mut connection).await.unwrap();
            assert_eq!(value.len(), VALUE_SIZE);
        }
    };
    // A task is woken without a system call, unlike the future of `block_on`.
    let library = || runtime.block_on(runtime.spawn(gets(connection.clone()))).unwrap();

    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, redis.port)).unwrap();
    let mut reply = vec![0; format!("${VALUE_SIZE}\r\n\r\n").len() + VALUE_SIZE];
    let bare = || {
        for _ in 0..OPERATIONS {
            socket.write_all(b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n").unwrap();
            socket.read_exact(&mut reply).unwrap();
        }
    };

    [measure(library, || guest_gets(&server)), measure(bare, || guest_gets(&server))]
}

/// The native client calls a component over loopback. The guest's duration is what a chained call of the same
/// component adds to such a request. Both include a new instance.
fn chained_call() -> (Duration, Duration) {
    let component = json!({
        "id": "app", "source": "code", "env": {}, "config": {"name": "value"}, "outboundHosts": ["http://app.spin.internal"],
        "keyValueStores": [], "databases": [], "hasFiles": false,
    });
    let application = json!({
        "name": "chain", "variables": {}, "components": [component], "redis": [],
        "http": [{"route": "/...", "target": {"component": "app"}}],
    });
    let server = serve_guest("spin-cases.wasm", |spec| spec.args = vec![SPIN.to_owned(), application.to_string()]);
    let requests = |path: &str| {
        // The server would close a connection that stays idle during a slow round of the other path.
        let mut connection = Client::connect(server.port);
        (0..OPERATIONS).for_each(|_| assert_eq!(connection.get(path), (200, "value".to_owned())));
    };

    let (direct, chained) = measure(|| requests("/?config=name"), || requests("/?get=app.spin.internal/?config=name"));
    (direct, chained.saturating_sub(direct))
}
