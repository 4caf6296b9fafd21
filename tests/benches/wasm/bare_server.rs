//! Bare wasmtime with hyper, in the network namespace of a pod, so that packets take the same path as to a worker.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use anyhow::Context;

use crate::support::repository;

/// Lifetimes of an instance, as arguments of the program.
pub(crate) const LIFETIMES: [&str; 2] = ["request", "connection"];

/// The running program, stopped on drop.
pub(crate) struct BareServer {
    child: Child,
    pub(crate) address: SocketAddr,
}

impl BareServer {
    /// Starts the program in the network namespace of a process.
    pub(crate) fn start(
        program: &std::path::Path,
        process: u32,
        address: SocketAddr,
        lifetime: &str,
    ) -> anyhow::Result<Self> {
        let mut child = Command::new("nsenter")
            .arg(format!("--net=/proc/{process}/ns/net"))
            .arg(program)
            .arg(repository("samples/fixtures/http-cases.wasm"))
            .args([&address.to_string(), lifetime])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start nsenter")?;
        let stdout = child.stdout.take().context("the program has no standard output")?;
        let server = Self { child, address };
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line)?;
        anyhow::ensure!(line == "listening\n", "the program printed {line:?}");
        Ok(server)
    }

    /// Process id. nsenter is replaced by the program that it starts.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for BareServer {
    fn drop(&mut self) {
        for ended in [self.child.kill(), self.child.wait().map(drop)] {
            if let Err(error) = ended {
                eprintln!("cannot stop the program: {error}");
            }
        }
    }
}
