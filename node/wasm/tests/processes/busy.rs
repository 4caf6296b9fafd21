//! Busy servers, which rewind their instances.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use wasm::WorkerSpec;

use crate::features::{check_concurrent_requests, check_interruption};
use crate::http::{TestServer, metrics, post, serve, serve_guest};
use crate::support::{TestEnv, reserve_port, spec};
use crate::worker::Worker;

/// A server of WASI 0.2, and one of WASI 0.3.
const SERVERS: [&str; 2] = ["http-cases.wasm", "preview3-http.wasm"];

/// Longest wait for a server to become busy or idle.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Number of requests whose page faults are counted together.
const BATCH: u64 = 20;

/// Sends requests until they cause no page faults, and checks that each has a fresh instance.
fn make_busy(server: &TestServer) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let before = server.worker.page_faults();
        for _ in 0..BATCH {
            assert_eq!(post(server.port, "/count", ""), (200, "1".to_owned()));
        }

        // Every new instance faults at least its stack and its data in.
        let faults = server.worker.page_faults() - before;
        if faults < BATCH {
            return;
        }
        assert!(Instant::now() < deadline, "{BATCH} requests still cause {faults} page faults");
    }
}

pub(crate) fn requests_do_not_see_the_memory_of_earlier_ones() {
    let body = "0123456789".repeat(30_000);
    for guest in SERVERS {
        let server = serve_guest(guest, |_| {});
        make_busy(&server);

        let path = if guest == SERVERS[0] { "/echo" } else { "/relay" };
        assert_eq!(post(server.port, path, &body), (200, body.clone()));
        assert_eq!(post(server.port, "/trap", "").0, 500);
        make_busy(&server);
    }
}

pub(crate) fn all_concurrent_requests_get_an_instance() {
    for guest in SERVERS {
        let server = serve_guest(guest, |_| {});
        make_busy(&server);
        check_concurrent_requests(server.port);
    }
}

pub(crate) fn spinning_requests_are_interrupted() {
    for guest in SERVERS {
        let server = serve_guest(guest, |_| {});
        make_busy(&server);
        check_interruption(server.port);
    }
}

pub(crate) fn the_memory_limit_applies() {
    let server = serve(|spec| spec.memory_limit = Some(32 << 20));
    make_busy(&server);
    assert_eq!(post(server.port, "/keep?16", "").1, "16");
    assert_eq!(post(server.port, "/grow", "").1, "refused");
}

pub(crate) fn the_instance_is_released_without_load_and_created_again() {
    let server = serve(|_| {});
    make_busy(&server);
    // A memory reserves 4 GiB.
    let limit = server.worker.address_space() - (2 << 30);

    let deadline = Instant::now() + TIMEOUT;
    while server.worker.address_space() > limit {
        assert!(Instant::now() < deadline, "an idle server keeps its instance");
        std::thread::sleep(Duration::from_millis(100));
    }
    make_busy(&server);
}

pub(crate) fn instances_are_rewound() {
    const REQUESTS: u64 = 200;

    for guest in SERVERS {
        let (env, port) = (TestEnv::new(), reserve_port());
        let spec = WorkerSpec { port: Some(port), addresses: vec![Ipv4Addr::LOCALHOST.into()], ..spec(guest) };
        let (_worker, link) = Worker::start_with_link(&spec, &env.compiled(guest));
        for _ in 0..REQUESTS {
            assert_eq!(post(port, "/count", ""), (200, "1".to_owned()));
        }
        let created = metrics(&link).instances_made;
        assert!(created <= REQUESTS / 10, "{guest} has needed {created} instances");
    }
}
