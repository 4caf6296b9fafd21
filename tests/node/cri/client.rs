//! A CRI client in a Python process. Its methods are named after the commands of `crictl`.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

use crate::support::wait::LIMIT;
use crate::support::{repository, tool, wait};

/// A running `client.py`, connected to a CRI socket.
pub(crate) struct Client {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Client {
    pub(crate) fn connect(socket: &Path) -> Self {
        let packages = ["grpc/grpc/__init__.py", "python-client/websocket/__init__.py"].map(tool);
        let packages = packages.iter().map(|package| package.ancestors().nth(2).unwrap());
        let mut command = Command::new("python3");
        command.arg(repository("tests/node/cri/client.py")).env("PYTHONDONTWRITEBYTECODE", "1");
        command.env("PYTHONPATH", std::env::join_paths(packages).unwrap());
        command.env("PROTO_FOLDER", repository("node/cri/proto")).env("CRI_SOCKET", socket);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (input, output) = (process.stdin.take().unwrap(), process.stdout.take().unwrap());
        Self { process, input, output: BufReader::new(output).lines() }
    }

    /// Receives the next message of the client process.
    pub(crate) fn receive(&mut self) -> Value {
        serde_json::from_str(&self.output.next().expect("the client has ended").unwrap()).unwrap()
    }

    /// Sends a command to the client process and returns its response.
    pub(crate) fn ask(&mut self, command: &Value) -> Value {
        writeln!(self.input, "{command}").unwrap();
        self.receive()
    }

    fn call(&mut self, method: &str, request: Value) -> Value {
        let mut command = json!({ "call": method });
        command["request"] = request;
        self.ask(&command)
    }

    /// Calls a method that must succeed.
    #[track_caller]
    pub(crate) fn ok(&mut self, method: &str, request: Value) -> Value {
        let mut response = self.call(method, request);
        assert!(response["answer"].is_object(), "{method}: {response}");
        response["answer"].take()
    }

    /// Calls a method that must fail with a status code and a message.
    #[track_caller]
    pub(crate) fn expect_failure(&mut self, method: &str, request: Value, code: &str, words: &str) {
        let response = self.call(method, request);
        let message = response["message"].as_str().unwrap_or_default();
        assert!(
            response["code"] == code && message.contains(words),
            "{method}: expected {code}, {words:?}: {response}"
        );
    }

    pub(crate) fn pull(&mut self, image: &str) {
        self.ok("ImageService/PullImage", json!({ "image": { "image": image } }));
    }

    /// Like `crictl runp`.
    pub(crate) fn run_pod(&mut self, config: &Value) -> String {
        text(&self.ok("RuntimeService/RunPodSandbox", json!({ "config": config }))["pod_sandbox_id"])
    }

    /// Like `crictl create`.
    pub(crate) fn create(&mut self, pod: &str, config: &Value) -> String {
        let request = json!({ "pod_sandbox_id": pod, "config": config });
        text(&self.ok("RuntimeService/CreateContainer", request)["container_id"])
    }

    pub(crate) fn start(&mut self, container: &str) {
        self.ok("RuntimeService/StartContainer", json!({ "container_id": container }));
    }

    pub(crate) fn status(&mut self, container: &str) -> Value {
        self.ok("RuntimeService/ContainerStatus", json!({ "container_id": container }))["status"].take()
    }

    /// Waits until a container is in a state, and returns its status.
    #[track_caller]
    pub(crate) fn wait_for_state(&mut self, container: &str, state: &str) -> Value {
        let reached = wait::poll(LIMIT, || Some(self.status(container)).filter(|status| status["state"] == state));
        reached.unwrap_or_else(|| panic!("{} is not {state}", self.status(container)))
    }

    /// Runs a command in a container; returns its standard output, standard error and exit code.
    pub(crate) fn exec(&mut self, container: &str, command: &[&str]) -> (String, String, i64) {
        let response = self.ok("RuntimeService/ExecSync", json!({ "container_id": container, "cmd": command }));
        (text(&response["stdout"]), text(&response["stderr"]), response["exit_code"].as_i64().unwrap())
    }

    /// Like `crictl rmp --force`.
    pub(crate) fn remove_pod(&mut self, pod: &str) {
        self.ok("RuntimeService/StopPodSandbox", json!({ "pod_sandbox_id": pod }));
        self.ok("RuntimeService/RemovePodSandbox", json!({ "pod_sandbox_id": pod }));
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

/// Returns the text of a JSON string.
#[track_caller]
pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string")).to_owned()
}
