//! Guests of WASI 0.3.

use std::num::NonZeroU32;
use std::sync::mpsc::channel;
use std::time::Duration;

use wasm::{ExitReason, Reuse, inspect};

use crate::http::{post, serve_guest, upstream_server, within};
use crate::support::{TestEnv, fixture, spec};
use crate::worker::Worker;

const SERVICE: &str = "preview3-http.wasm";
const BACKGROUND: &str = "background-work.wasm";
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

pub(crate) fn entry_point_of_0_3_is_preferred() {
    let text = r#"(component
        (core module $m (func (export "old") (result i32) unreachable) (func (export "new") (result i32) (i32.const 0)))
        (core instance $m (instantiate $m))
        (func $old (result (result)) (canon lift (core func $m "old")))
        (func $new async (result (result)) (canon lift (core func $m "new")))
        (instance $old (export "run" (func $old)))
        (instance $new (export "run" (func $new)))
        (export "wasi:cli/run@0.2.0" (instance $old))
        (export "wasi:cli/run@0.3.0" (instance $new)))"#;
    let exit = crate::features::run(text, None);
    assert_eq!(exit.code, 0, "{exit:?}");
}

pub(crate) fn work_goes_on_after_the_response() {
    for (reuse, last) in [(Reuse::PerRequest, 1), (Reuse::Requests(NonZeroU32::new(5).unwrap()), 2)] {
        let server = serve_guest(BACKGROUND, |spec| {
            spec.reuse = reuse;
            spec.concurrency = NonZeroU32::new(1);
            // Longer than a guest may go on after its client has disconnected.
            spec.env = vec![("WORK_MS".to_owned(), "1200".to_owned())];
        });
        assert_eq!(post(server.port, "/", "").0, 200);
        server.worker.wait_for_stderr("finished 1\n");

        // A stop waits for the work too.
        assert_eq!(post(server.port, "/", "").0, 200);
        server.worker.terminate();
        assert_eq!(server.worker.wait_exit().stderr, format!("finished 1\nfinished {last}\n"));
    }
}

pub(crate) fn work_after_the_response_times_out() {
    let limit = Duration::from_secs(1);
    let server = serve_guest(BACKGROUND, |spec| {
        spec.request_timeout = Some(limit);
        spec.env = vec![("WORK_MS".to_owned(), "3600000".to_owned())];
    });
    assert_eq!(within(limit, || post(server.port, "/", "").0), 200);
    server.worker.wait_for_stderr("POST /: the work after the response did not end within 1s");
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
