//! Registry credentials that are saved on this machine.

use anyhow::Context;
use registry_client::docker_config::{DockerConfig, login_files};
use registry_client::{Credentials, Reference};

/// Returns the credentials that `docker login` or `podman login` saved for the registry, if any.
pub fn credentials(reference: &Reference) -> anyhow::Result<Option<Credentials>> {
    for path in login_files(|name| std::env::var_os(name)).iter().filter(|path| path.is_file()) {
        let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let config = DockerConfig::parse(&bytes);
        let config = config.with_context(|| format!("{} is not a valid Docker configuration file", path.display()))?;
        if let Some(credentials) = config.credentials_with_helpers(reference)? {
            return Ok(Some(credentials));
        }
    }
    Ok(None)
}
