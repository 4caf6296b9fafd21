//! Options that containers of dense pods cannot have, because they share a process with other pods. Pure.

use super::plan::PlanInput;

/// Most volumes of a container: the descriptors of their directories are sent in one message.
const MOUNTS_MAX: usize = 32;
/// Most bytes of arguments and environment, which are sent in one message too.
const ARGUMENTS_MAX: usize = 64 * 1024;
/// Prefix of the imports of guests that open sockets themselves.
const SOCKETS: &str = "wasi:sockets/";

/// Returns why a container cannot be in a dense pod: the unsupported option and the remedy.
pub(super) fn unsupported_reason(input: &PlanInput<'_>, entry: wasm::EntryPoint) -> Option<String> {
    let config = input.config;
    let name = &input.config.name;
    let wasm_config = &config.wasm;
    let sockets = wasm_config.grants.sockets || !wasm_config.grants.peers.is_empty();
    // The shim listens for HTTP servers.
    let listens = entry == wasm::EntryPoint::Command
        && !wasm_config.grants.listen_ports.is_empty()
        && input.image.image.imports.iter().any(|import| import.starts_with(SOCKETS));
    let groups = !config.security.groups.is_empty() && !config.mounts.is_empty();
    let has_pod_limit = config.limits.memory.is_none() && input.sandbox.limits.memory.is_some();
    let size = config.args.iter().chain(&config.command).map(String::len);
    let size: usize = size.chain(config.env.iter().map(|(name, value)| name.len() + value.len())).sum();
    let option = if sockets {
        format!("its own sockets (annotation wasm.bireme.dev/sockets.{name})")
    } else if listens {
        "to listen on its container ports itself, through wasi:sockets".to_owned()
    } else if config.stdin {
        "standard input (stdin)".to_owned()
    } else if config.tty {
        "a terminal (tty)".to_owned()
    } else if groups {
        "group access to volumes (fsGroup, supplementalGroups)".to_owned()
    } else if has_pod_limit {
        "a pod-level memory limit: set a limit on each container".to_owned()
    } else if config.mounts.len() > MOUNTS_MAX {
        format!("more than {MOUNTS_MAX} volumes")
    } else if size > ARGUMENTS_MAX {
        format!("more than {ARGUMENTS_MAX} bytes of arguments and environment")
    } else {
        return None;
    };
    Some(format!(
        "container {name:?} asks for {option}. This is not supported in a process that is shared with other pods: \
         remove it, or use runtimeClassName wasm instead of wasm-dense"
    ))
}
