//! Docker's credential helpers: `docker-credential-NAME get`, with the registry's name on standard input.

use std::io::Write;
use std::process::{Command, Stdio};

use serde::Deserialize;

use super::DockerConfig;
use crate::client::Credentials;
use crate::reference::Reference;

/// Output of a helper that has no credentials, on either stream (docker-credential-helpers).
const NOT_FOUND_MESSAGE: &str = "credentials not found";

/// Failure of a credential helper.
#[derive(Debug, thiserror::Error)]
#[error("docker-credential-{name} did not return the credentials for {registry}: {why}")]
pub struct HelperError {
    name: String,
    registry: String,
    why: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperOutput {
    username: Option<String>,
    secret: Option<String>,
}

impl DockerConfig {
    /// Finds credentials for an image, with the credential helper that the file names for its registry. Blocks.
    ///
    /// # Errors
    /// When the helper fails.
    pub fn credentials_with_helpers(&self, reference: &Reference) -> Result<Option<Credentials>, HelperError> {
        // The name under which `docker login` stores the credentials.
        let registry = match reference.registry() {
            "docker.io" => "https://index.docker.io/v1/",
            other => other,
        };
        let helper = self.cred_helpers.get(reference.registry()).or_else(|| self.cred_helpers.get(registry));
        match helper.unwrap_or(&self.creds_store).as_str() {
            "" => Ok(self.credentials(reference)),
            name => {
                let failed = |why| HelperError { name: name.to_owned(), registry: registry.to_owned(), why };
                Ok(run_helper(name, registry).map_err(failed)?.or_else(|| self.credentials(reference)))
            }
        }
    }
}

fn run_helper(name: &str, registry: &str) -> Result<Option<Credentials>, String> {
    if name.contains('/') {
        return Err("its name must not contain a slash".to_owned());
    }
    let helper = Command::new(format!("docker-credential-{name}"))
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut helper = helper.map_err(|error| error.to_string())?;
    if let Some(mut input) = helper.stdin.take() {
        // A helper that does not read its input reports the error itself.
        input.write_all(registry.as_bytes()).unwrap_or_default();
    }
    let output = helper.wait_with_output().map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let message = format!("{text}{}", String::from_utf8_lossy(&output.stderr));
        return if message.contains(NOT_FOUND_MESSAGE) {
            Ok(None)
        } else {
            Err(format!("{}: {}", output.status, message.trim()))
        };
    }
    let credentials: HelperOutput =
        serde_json::from_str(&text).map_err(|error| format!("cannot parse its output: {error}"))?;
    let (username, password) = (credentials.username.unwrap_or_default(), credentials.secret.unwrap_or_default());
    Ok((!username.is_empty() || !password.is_empty()).then_some(Credentials { username, password }))
}
