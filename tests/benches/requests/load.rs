//! Load from `wrk`, and the CPU time that it causes.

use std::io::Write;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;

use crate::common::cpu_time;

/// Length of a turn.
const SECONDS: u32 = 1;

/// The requests of a row.
#[derive(Clone)]
pub(super) struct Workload {
    pub(super) path: String,
    pub(super) connections: usize,
    /// Number of further header fields.
    pub(super) headers: usize,
    /// Length of the body of a `POST`; 0 for a `GET`.
    pub(super) body: usize,
}

impl Workload {
    pub(super) fn get(path: &str) -> Self {
        Self::post(path, 0)
    }

    pub(super) fn post(path: &str, body: usize) -> Self {
        Self { path: path.to_owned(), connections: 32, headers: 0, body }
    }
}

/// An address for requests, and the processes that work on them.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    pub(super) host: String,
    /// Comes before the path of a workload.
    pub(super) prefix: String,
    pub(super) processes: Vec<u32>,
}

/// The result of a turn.
pub(super) struct Figures {
    pub(super) cpu_micros: f64,
    pub(super) rate: f64,
}

impl Endpoint {
    pub(super) fn new(address: SocketAddr, processes: Vec<u32>) -> Self {
        Self { address, host: "bench".to_owned(), prefix: String::new(), processes }
    }

    /// Adds the processes of another endpoint, to which this one passes its requests.
    pub(super) fn calling(mut self, other: &Self) -> Self {
        self.processes.extend(&other.processes);
        self
    }

    pub(super) fn at(self, prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), ..self }
    }

    fn cpu_time(&self) -> anyhow::Result<Duration> {
        self.processes.iter().copied().map(cpu_time::of_process).sum()
    }

    /// Sends requests for one turn. All must succeed.
    pub(super) fn measure(&self, workload: &Workload) -> anyhow::Result<Figures> {
        let mut script = tempfile::NamedTempFile::new()?;
        if workload.body > 0 {
            write!(script, "wrk.method = 'POST' wrk.body = string.rep('x', {})", workload.body)?;
        }
        let mut wrk = Command::new("wrk");
        wrk.args(["-t1", &format!("-c{}", workload.connections), &format!("-d{SECONDS}"), "-s"]).arg(script.path());
        let further = (0..workload.headers).map(|number| format!("X-Field-{number}: {number:030}"));
        wrk.args(further.chain([format!("Host: {}", self.host)]).flat_map(|field| ["-H".to_owned(), field]));
        wrk.arg(format!("http://{}{}{}", self.address, self.prefix, workload.path));

        let before = self.cpu_time()?;
        let text = String::from_utf8(wrk.output().context("cannot run wrk")?.stdout)?;
        let used = self.cpu_time()?.saturating_sub(before);
        anyhow::ensure!(!text.contains("Non-2xx") && !text.contains("Socket errors"), "requests have failed: {text}");

        let number = |line: Option<&str>| line.and_then(|it| it.trim().parse::<f64>().ok()).context(text.clone());
        let count = number(text.lines().find_map(|line| Some(line.split_once("requests in")?.0)))?;
        let rate = number(text.lines().find_map(|line| line.strip_prefix("Requests/sec:")))?;
        Ok(Figures { cpu_micros: used.as_secs_f64() * 1e6 / count, rate })
    }
}
