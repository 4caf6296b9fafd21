//! Runs `createContainer` hooks: programs of the node, in the container's mount namespace, before its root changes.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use runtime_contract::Hook;
use serde_json::json;

use super::LaunchError;

/// Maximum time for a hook. It is below that for the whole start, so that the error names the hook.
const TIMEOUT_MAX: Duration = Duration::from_secs(20);
/// Interval of checks whether a hook has exited.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum size of a hook's output that an error shows.
const OUTPUT_MAX: u64 = 2048;
const OCI_VERSION: &str = "1.2.0";

/// Runs the hooks in order. `root` is the mount point of the container's file system.
pub(super) fn run(hooks: &[Hook], root: &Path) -> Result<(), LaunchError> {
    hooks.iter().try_for_each(|hook| {
        run_hook(hook, root).map_err(|error| LaunchError::Hook { path: hook.path.clone(), problem: error.to_string() })
    })
}

fn run_hook(hook: &Hook, root: &Path) -> io::Result<()> {
    // Hooks find the root through the configuration in the bundle that the state names.
    let bundle = root.parent().unwrap_or(root);
    let id = bundle.file_name().unwrap_or_default().to_string_lossy();
    let state =
        json!({"ociVersion": OCI_VERSION, "id": id, "status": "creating", "pid": std::process::id(), "bundle": bundle});
    let (state_file, output_file) = (bundle.join("state.json"), bundle.join("hook.log"));
    fs::write(bundle.join("config.json"), json!({"ociVersion": OCI_VERSION, "root": {"path": root}}).to_string())?;
    fs::write(&state_file, state.to_string())?;

    let mut command = Command::new(&hook.path);
    if let Some((name, arguments)) = hook.args.split_first() {
        command.arg0(name).args(arguments);
    }
    command.env_clear().envs(hook.env.iter().filter_map(|entry| entry.split_once('=')));
    command.stdin(File::open(state_file)?).stdout(Stdio::null()).stderr(File::create(&output_file)?);
    let mut child = command.spawn()?;

    let timeout = hook.timeout.map_or(TIMEOUT_MAX, |seconds| Duration::from_secs(seconds).min(TIMEOUT_MAX));
    let started = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if started.elapsed() > timeout {
            child.kill()?;
            return Err(io::Error::new(io::ErrorKind::TimedOut, format!("it did not finish within {timeout:?}")));
        }
        std::thread::sleep(CHECK_INTERVAL);
    };
    if status.success() {
        return Ok(());
    }

    let mut output = Vec::new();
    File::open(output_file)?.take(OUTPUT_MAX).read_to_end(&mut output)?;
    Err(io::Error::other(format!("{status}: {}", String::from_utf8_lossy(&output).trim())))
}
