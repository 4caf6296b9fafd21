//! Slow requests, which run on several threads.

use std::num::NonZeroU32;
use std::time::Duration;

use wasm::{Reuse, WorkerSpec};

use crate::features::check_concurrent_requests;
use crate::http::{TestServer, post, serve, serve_guest, within};
use crate::instance_reuse::Client;
use crate::streams::get;

/// Name of the further threads.
const THREAD: &str = "requests";

/// Request timeout. One request that computes for this long makes its server slow, even if it is not busy.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Number of requests that make a server busy, and give it an average CPU time like theirs.
const WARM_UP_REQUESTS: usize = 150;

/// Returns the number of further threads that a server with a limit of two CPUs starts on this machine.
fn two_threads() -> usize {
    if std::thread::available_parallelism().unwrap().get() > 1 { 2 } else { 0 }
}

/// Returns clients whose requests keep a server computing.
fn spin(server: &TestServer) -> [Client; 3] {
    [(); 3].map(|()| {
        let mut client = Client::connect(server.port);
        client.send("/spin");
        assert_eq!(within(TIMEOUT, || post(server.port, "/next", "")).1, "/next");
        client
    })
}

/// Makes a server busy with slow requests, and then spins.
fn occupy(server: &TestServer) -> [Client; 3] {
    for _ in 0..WARM_UP_REQUESTS {
        // A trap is slow because of its backtrace.
        assert_eq!(post(server.port, "/trap", "").0, 500);
    }
    spin(server)
}

pub(crate) fn very_slow_requests_use_all_allowed_cpus_and_time_out() {
    for guest in ["http-cases.wasm", "preview3-http.wasm"] {
        let server = serve_guest(guest, |spec| {
            spec.cpu_limit_milli = Some(2000);
            spec.request_timeout = Some(TIMEOUT);
        });
        assert_eq!(post(server.port, "/spin", "").0, 504);
        assert_eq!(server.worker.threads_named(THREAD), 0, "a single request needs no thread");

        let spinning = spin(&server);
        assert_eq!(server.worker.threads_named(THREAD), two_threads(), "{guest}");
        for mut client in spinning {
            client.read_until("504 Gateway Timeout");
        }

        server.worker.terminate();
        assert_eq!(server.worker.wait_exit().exit.code, 0);
    }
}

pub(crate) fn requests_of_a_busy_server_are_handled_alike_on_other_threads() {
    let server = serve(|spec| spec.cpu_limit_milli = Some(2000));
    let spinning = occupy(&server);
    assert!(server.worker.threads_named(THREAD) == two_threads() || !wasm::open_page_map());

    for _ in 0..20 {
        assert_eq!(post(server.port, "/count", "").1, "1");
        assert!(!get(&server, "/broken").ends_with("\r\n0\r\n\r\n"), "a broken response looks complete");
    }

    // The instances of disconnected clients are stopped.
    drop(spinning);
    check_concurrent_requests(server.port);
}

pub(crate) fn limits_and_reuse_keep_requests_on_one_thread() {
    let settings: [fn(&mut WorkerSpec); 3] = [
        |spec| spec.cpu_limit_milli = Some(1000),
        |spec| spec.reuse = Reuse::PerConnection,
        |spec| spec.reuse = Reuse::Requests(NonZeroU32::MAX),
    ];
    for (index, adjust) in settings.into_iter().enumerate() {
        let server = serve(adjust);
        let _spinning = occupy(&server);
        assert_eq!(server.worker.threads_named(THREAD), 0, "setting {index}");
    }
}
