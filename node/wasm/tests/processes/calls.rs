//! Calls of exports in a running worker.

use std::time::{Duration, Instant};

use wasm::{CallAnswer, FromWorker, Link, Preopen, ToWorker, WorkerSpec};

use crate::support::{TestEnv, reserve_port, spec};
use crate::worker::Worker;

/// Longest wait for a result.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Worker with a link for calls.
struct CallableGuest {
    worker: Worker,
    link: Link,
    last_call: u64,
}

impl CallableGuest {
    fn start(env: &TestEnv, guest: &str, spec: &WorkerSpec) -> Self {
        let (worker, link) = Worker::start_with_link(spec, &env.compiled(guest));
        Self { worker, link, last_call: 0 }
    }

    /// Starts a worker without grants.
    fn of(env: &TestEnv, guest: &str) -> Self {
        Self::start(env, guest, &spec(guest))
    }

    fn send_call(&mut self, command: &[&str]) -> u64 {
        self.last_call += 1;
        let command = command.iter().map(|word| (*word).to_owned()).collect();
        self.link.send(&ToWorker::Call { call: self.last_call, command }).unwrap();
        self.last_call
    }

    /// Returns the next result, and the id of its call.
    fn receive_answer(&self) -> (u64, CallAnswer) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.link.receive::<FromWorker>() {
                Ok(Some(FromWorker::Answer { call, answer })) => return (call, answer),
                Ok(other) => panic!("expected an answer, not {other:?}"),
                Err(error) => assert!(error.kind() == std::io::ErrorKind::WouldBlock, "{error}"),
            }
            assert!(Instant::now() < deadline, "no answer");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn call(&mut self, command: &[&str]) -> (i32, String) {
        let expected = self.send_call(command);
        let (call, answer) = self.receive_answer();
        assert_eq!(call, expected);
        (answer.code, answer.output)
    }

    fn check(&mut self, command: &[&str], code: i32, output: &str) {
        assert_eq!(self.call(command), (code, output.to_owned()), "{command:?}");
    }

    /// Expects a failure with these parts in its message.
    fn check_fails(&mut self, command: &[&str], code: i32, parts: &[&str]) {
        let (actual, output) = self.call(command);
        assert_eq!(actual, code, "{command:?}: {output}");
        assert!(parts.iter().all(|part| output.contains(part)), "{command:?}: {parts:?} in {output:?}");
    }

    fn stop(self) {
        self.worker.terminate();
        self.worker.wait_exit();
    }
}

pub(crate) fn arguments_and_results_are_converted() {
    let mut guest = CallableGuest::of(&TestEnv::new(), "calls.wasm");
    guest.check(&["same", "grüße, \"alle\"", "7", "7"], 0, "grüße, \"alle\"");
    guest.check(&["same", "they differ", "7", "-7"], 1, "they differ");
    guest.check(&["test:calls/checks@1.2.3#why"], 0, "the reason");
    guest.check(&["test:calls/checks#why"], 0, "the reason");
    guest.check(&["why"], 0, "the reason");
    guest.check(&["not", "false"], 0, "true");
    guest.check(&["not", "true"], 1, "false");
    guest.stop();
}

pub(crate) fn invalid_calls_are_explained() {
    let mut guest = CallableGuest::of(&TestEnv::new(), "calls.wasm");
    let all = ["no function \"gone\"", "same", "broken", "test:calls/checks@1.2.3#once", "wasi:cli/run@0.2.0#run"];
    guest.check_fails(&["gone"], 127, &all);
    guest.check_fails(&["test:calls/checks@2.0.0#once"], 127, &["no function"]);
    guest.check_fails(&[], 127, &["names no export"]);
    guest.check_fails(&["same", "x", "1"], 126, &["3 arguments (text: string, one: u32, other: s64), not 2"]);
    guest.check_fails(&["same", "x", "-1", "1"], 126, &["cannot call same", "one: \"-1\" is not a valid u32"]);
    guest.check_fails(&["not", "yes"], 126, &["it: \"yes\" is not a valid bool"]);
    guest.check_fails(&["take", "x"], 126, &["bytes: a list cannot be written", "bool, numbers, char and string"]);
    guest.stop();
}

pub(crate) fn failed_call_leaves_the_container_running() {
    let env = TestEnv::new();
    let mut guest = CallableGuest::of(&env, "calls.wasm");
    guest.check_fails(&["broken"], 134, &["wasm trap: wasm `unreachable` instruction executed\n"]);
    guest.check(&["why"], 0, "the reason");
    guest.stop();
    let limited = WorkerSpec { memory_limit: Some(200 << 10), ..spec("calls.wasm") };
    let mut guest = CallableGuest::start(&env, "calls.wasm", &limited);
    // Two instances would exceed the limit if they touched all of their memory.
    guest.check(&["why"], 0, "the reason");
    guest.stop();
}

pub(crate) fn each_call_has_a_new_instance_with_the_containers_grants() {
    let env = TestEnv::new();
    let mut guest = CallableGuest::of(&env, "calls.wasm");
    guest.check_fails(&["once"], 134, &["unreachable"]);
    guest.stop();
    let host = env.dir.path().join("volume");
    std::fs::create_dir(&host).unwrap();
    let preopens = vec![Preopen { host: host.clone(), guest: "/data".to_owned(), read_only: false }];
    let mut guest = CallableGuest::start(&env, "calls.wasm", &WorkerSpec { preopens, ..spec("calls.wasm") });
    guest.check(&["once"], 0, "true");
    assert!(host.join("seen").is_dir());
    guest.check(&["once"], 1, "false");
    guest.stop();
}

pub(crate) fn cancelled_calls_end() {
    let mut guest = CallableGuest::of(&TestEnv::new(), "calls.wasm");
    for _ in 0..20 {
        let call = guest.send_call(&["endless"]);
        // Other calls run in the meantime.
        guest.check(&["why"], 0, "the reason");
        guest.link.send(&ToWorker::Cancel { call }).unwrap();
    }
    guest.check(&["why"], 0, "the reason");
    guest.stop();
}

pub(crate) fn concurrent_calls_are_limited() {
    let mut guest = CallableGuest::of(&TestEnv::new(), "calls.wasm");
    let running: Vec<u64> = (0..wasm::engine::MAX_CALLS).map(|_| guest.send_call(&["endless"])).collect();
    guest.check_fails(&["why"], 126, &["4 calls run in this container"]);
    guest.link.send(&ToWorker::Cancel { call: running[0] }).unwrap();
    // It is stopped at its next yield.
    let deadline = Instant::now() + TIMEOUT;
    while guest.call(&["why"]).0 != 0 {
        assert!(Instant::now() < deadline, "the cancelled call still counts");
    }
    guest.stop();
}

pub(crate) fn exports_of_a_server_can_be_called() {
    let port = reserve_port();
    let spec = WorkerSpec { port: Some(port), ..spec("calls-http.wasm") };
    let mut guest = CallableGuest::start(&TestEnv::new(), "calls-http.wasm", &spec);
    guest.check(&["ready"], 0, "true");
    guest.check_fails(&["handle", "a", "b"], 126, &["request: a resource cannot be written"]);
    guest.check_fails(&["live"], 127, &["only ", "ready", "wasi:http/incoming-handler@0.2.0#handle"]);
    guest.stop();
}

pub(crate) fn module_functions_take_numbers() {
    let mut guest = CallableGuest::of(&TestEnv::new(), "calls-module.wasm");
    guest.check(&["add", "4294967295", "3", "0.5"], 0, "2.5");
    guest.check_fails(&["add", "one", "3", "0.5"], 126, &["\"one\" is not a valid i32"]);
    guest.check_fails(&["add"], 126, &["3 arguments (i32, i64, f64), not 0"]);
    guest.check_fails(&["vector", "1"], 126, &["v128 cannot be written"]);
    guest.check_fails(&["gone"], 127, &["only _start, farewell, add, leave, vector"]);
    guest.check(&["leave", "0"], 0, "the export exited with 0");
    guest.check(&["leave", "3"], 3, "the export exited with 3");
    guest.check(&["farewell"], 0, "");
    guest.worker.terminate();
    assert_eq!(guest.worker.wait_exit().stdout, "farewell\n", "the output of a call belongs to the container's");
}
