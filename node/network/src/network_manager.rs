//! Keeps NetworkManager away from the node's interfaces. It would otherwise adopt tunnels and bridges, and could remove their
//! routes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::error::NetworkError;
use super::program;

/// A directory that exists if NetworkManager is installed.
const INSTALLED: &str = "/etc/NetworkManager";
/// Its directory for settings that last until the next boot (NetworkManager.conf(5)).
const RUNTIME_SETTINGS: &str = "/run/NetworkManager/conf.d";

/// Marks the interfaces whose names begin with `name` as unmanaged, whether NetworkManager runs already or starts later.
///
/// # Errors
/// When the setting cannot be written.
pub async fn exclude_interfaces(name: &str) -> Result<(), NetworkError> {
    let file = file(name);
    if !Path::new(INSTALLED).exists() || file.exists() {
        return Ok(());
    }

    let text = format!("[device-bireme-{name}]\nmatch-device=interface-name:{name}*\nmanaged=0\n");
    let written = fs::create_dir_all(RUNTIME_SETTINGS).and_then(|()| fs::write(&file, text));
    written.map_err(NetworkError::io(format!("write {}", file.display())))?;

    if let Err(error) = program::run("nmcli", &["general", "reload", "conf"], "").await {
        tracing::debug!(%error, "NetworkManager did not reload its settings; it reads them when it starts");
    }
    Ok(())
}

/// Removes the setting, if there is one.
pub(crate) fn remove(name: &str) -> Result<(), NetworkError> {
    let file = file(name);
    match fs::remove_file(&file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(NetworkError::io(format!("remove {}", file.display()))(error))
        }
        _ => Ok(()),
    }
}

fn file(name: &str) -> PathBuf {
    Path::new(RUNTIME_SETTINGS).join(format!("bireme-{name}.conf"))
}
