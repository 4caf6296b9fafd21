//! Installs the CNI plugin and its configuration for a container runtime.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{LOOPBACK_TYPE, PLUGIN_TYPE};
use crate::{NetworkConfig, NetworkError};

/// Name of the configuration file. Runtimes use the network of the first file in alphabetical order.
const CONFIG_FILE: &str = "00-bireme.conflist";
/// Version of the specification that the file uses: the oldest with `CHECK`.
const VERSION: &str = "0.4.0";

/// Directories in which a runtime looks for networks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CniDirs {
    /// Network configurations.
    pub conf: PathBuf,
    /// Plugins.
    pub bin: PathBuf,
}

/// Installs the plugin, so that the runtime joins pods to this node's network. `program` with the argument `role` must
/// call [`super::handle_request`]. A repeated call replaces the files of an earlier release.
///
/// # Errors
/// When a file cannot be written.
pub fn install(dirs: &CniDirs, config: &NetworkConfig, program: &Path, role: &str) -> Result<(), NetworkError> {
    let network = json!({
        "cniVersion": VERSION,
        "name": PLUGIN_TYPE,
        "plugins": [{"type": PLUGIN_TYPE, "run": config.run}],
    });
    let script = script(program, role);
    write(&dirs.bin.join(PLUGIN_TYPE), &script, 0o755)?;
    // containerd needs a loopback plugin, which is missing on a machine without the usual plugins.
    let loopback = dirs.bin.join(LOOPBACK_TYPE);
    if !loopback.exists() || is_ours(&loopback) {
        write(&loopback, &script, 0o755)?;
    }
    // The configuration comes last, because the runtime acts on it at once.
    write(&dirs.conf.join(CONFIG_FILE), &format!("{network:#}\n"), 0o644)
}

/// Removes the files that [`install`] wrote, if they exist.
///
/// # Errors
/// When a file cannot be removed.
pub fn uninstall(dirs: &CniDirs) -> Result<(), NetworkError> {
    let plugins = [PLUGIN_TYPE, LOOPBACK_TYPE].map(|name| dirs.bin.join(name));
    let own_plugins = plugins.into_iter().filter(|plugin| is_ours(plugin));
    for path in [dirs.conf.join(CONFIG_FILE)].into_iter().chain(own_plugins) {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(NetworkError::io(format!("remove {}", path.display()))(error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// First lines of each plugin that this module writes.
const SCRIPT_HEADER: &str = "#!/bin/sh\n# Joins pods to the network of Bireme, which writes this file at its start.\n";

fn script(program: &Path, role: &str) -> String {
    let program = program.display().to_string().replace('\'', r"'\''");
    format!("{SCRIPT_HEADER}exec '{program}' {role}\n")
}

fn is_ours(plugin: &Path) -> bool {
    fs::read(plugin).is_ok_and(|text| text.starts_with(SCRIPT_HEADER.as_bytes()))
}

/// Replaces a file atomically, because a runtime may read it at any time.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), NetworkError> {
    let result = || -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        file_io::write_atomically(path, text.as_bytes(), mode)
    };
    result().map_err(NetworkError::io(format!("write {}", path.display())))
}
