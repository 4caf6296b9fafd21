//! The role of a CNI plugin, with which another container runtime joins a pod to the pod network.

use std::io::{Read, Write, stdin, stdout};
use std::process::ExitCode;

/// Hidden first argument with which a container runtime runs this role.
pub(crate) const ROLE: &str = "cni-role";
/// Longest network configuration that is read.
const INPUT_MAX: u64 = 1 << 20;

/// Handles one call of the runtime.
pub(crate) fn run() -> anyhow::Result<ExitCode> {
    let mut input = String::new();
    stdin().take(INPUT_MAX).read_to_string(&mut input)?;
    let result = network::cni::handle_request(&|name| std::env::var(name).ok(), &input);
    let (text, code) = match result {
        Ok(text) => (text, ExitCode::SUCCESS),
        Err(text) => (text, ExitCode::FAILURE),
    };
    stdout().write_all(text.as_bytes())?;
    Ok(code)
}
