//! Guests of WASI 0.3.

use std::num::NonZeroU32;
use std::sync::mpsc::channel;
use std::time::Duration;

use wasm::{ExitReason, Reuse, inspect};

use crate::http::{post, serve_guest, upstream_server, within};
use crate::support::{TestEnv, fixture, spec};
use crate::worker::Worker;

const SERVICE: &str = "preview3-http.wasm";
const COMMAND: &str = "preview3-cli.wasm";

pub(crate) fn command_prints_and_returns_its_result() {
    let env = TestEnv::new();
    for (words, code, reason) in
        [(&["one", "two"][..], 0, ExitReason::Completed), (&["one", "fail"], 1, ExitReason::Error)]
    {
        let mut spec = spec(COMMAND);
        spec.args.extend(words.iter().map(ToString::to_string));
        let result = Worker::start(&spec, env.compiled(COMMAND)).wait_exit();
        assert_eq!(result.stdout, words.join("\n") + "\n");
        assert_eq!((result.exit.code, result.exit.reason), (code, reason), "{:?}", result.exit);
    }
    assert!(inspect(&std::fs::read(fixture(COMMAND)).unwrap()).unwrap().is_experimental());
}

pub(crate) fn service_responds_like_other_servers() {
    let server = serve_guest(SERVICE, |_| {});
    for _ in 0..2 {
        assert_eq!(post(server.port, "/count", ""), (200, "1".to_owned()), "each request has a new instance");
    }
    assert_eq!(post(server.port, "/slow", ""), (200, "at last".to_owned()));
    let body = "0123456789".repeat(30_000);
    assert_eq!(post(server.port, "/relay", &body), (200, body));
    assert_eq!(post(server.port, "/trap", "").0, 500);
    assert_eq!(post(server.port, "/after", ""), (200, "/after".to_owned()));
}

pub(crate) fn service_instances_are_reused() {
    let server = serve_guest(SERVICE, |spec| {
        spec.reuse = Reuse::Requests(NonZeroU32::new(2).unwrap());
        // Each request waits until the guest has returned from the one before.
        spec.concurrency = NonZeroU32::new(1);
    });
    let counts: Vec<String> = (0..3).map(|_| post(server.port, "/count", "").1).collect();
    assert_eq!(counts, ["1", "2", "1"]);
}

pub(crate) fn spinning_service_times_out() {
    let limit = Duration::from_secs(1);
    let server = serve_guest(SERVICE, |spec| spec.request_timeout = Some(limit));
    assert_eq!(post(server.port, "/spin", "").0, 504);
    assert_eq!(within(limit, || post(server.port, "/after", "")), (200, "/after".to_owned()));
}

pub(crate) fn service_requests_need_permission() {
    let (request_sender, _requests) = channel();
    let (respond, responses) = channel();
    respond.send(()).unwrap();
    let port = upstream_server(request_sender, responses);
    let server = serve_guest(SERVICE, |spec| spec.grants.outgoing_hosts = vec![format!("127.0.0.1:{port}")]);
    assert_eq!(post(server.port, &format!("/call?127.0.0.1:{port}"), "").1, "status 203");
    assert_eq!(post(server.port, "/call?127.0.0.1:1", "").1, "ErrorCode::HttpRequestDenied");
}
