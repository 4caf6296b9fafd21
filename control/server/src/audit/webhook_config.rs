//! Address and credentials of an audit webhook, from a file in the format of a kubeconfig.

use std::path::Path;

use api_wire::yaml;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Address and credentials of a webhook.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookConfig {
    /// URL that receives the events.
    pub url: String,
    /// Authorities of the server's certificate, PEM; if absent, those of the machine.
    pub authorities: Option<String>,
    /// Whether any certificate of the server is accepted.
    pub is_insecure: bool,
    /// Certificate and key of this side, PEM.
    pub certificate: Option<(String, String)>,
    /// Bearer token.
    pub token: Option<String>,
}

/// A webhook file that cannot be used. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum WebhookConfigError {
    /// Its text is invalid.
    #[error("invalid YAML: {0}")]
    Text(yaml::SyntaxError),
    /// It names something that is missing.
    #[error("it has no {0}")]
    Missing(String),
    /// The address cannot be used.
    #[error("{0}: expected a URL such as https://audit.example.com/events")]
    Url(String),
    /// The data in this field is not base64.
    #[error("{0}: {1}")]
    NotBase64(String, base64::DecodeError),
    /// The data in this field is not text.
    #[error("{0}: {1}")]
    NotText(String, std::string::FromUtf8Error),
    /// A file that it names cannot be read.
    #[error("{field}: cannot read {path}: {cause}")]
    File {
        /// Name of the field.
        field: String,
        /// The path, as the field has it.
        path: String,
        /// The cause.
        cause: std::io::Error,
    },
}

impl std::fmt::Debug for WebhookConfig {
    /// Omits the credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WebhookConfig").field("url", &self.url).finish_non_exhaustive()
    }
}

impl WebhookConfig {
    /// Reads the current context of a kubeconfig. Files that it names are read too, relative to `folder`.
    ///
    /// # Errors
    /// If something is missing or invalid.
    pub fn parse(text: &[u8], folder: &Path) -> Result<Self, WebhookConfigError> {
        let config = yaml::read_document(text).map_err(WebhookConfigError::Text)?.value;
        let context = config["current-context"].as_str().unwrap_or_default();
        let contexts = config["contexts"].as_array().map_or(&[][..], Vec::as_slice);
        let (cluster, user) = match named(contexts, context) {
            Some(context) => (&context["context"]["cluster"], &context["context"]["user"]),
            // One cluster needs no context.
            None => (&config["clusters"][0]["name"], &config["users"][0]["name"]),
        };
        let find = |list: &str, name: &Value| {
            let entries = config[list].as_array().map_or(&[][..], Vec::as_slice);
            named(entries, name.as_str().unwrap_or_default())
        };
        let cluster = find("clusters", cluster).ok_or_else(|| WebhookConfigError::Missing("cluster".into()))?;
        let cluster = &cluster["cluster"];
        let user = find("users", user).map_or(&Value::Null, |user| &user["user"]);
        let url = cluster["server"].as_str().unwrap_or_default().to_owned();
        let is_valid = url.parse::<Uri>().is_ok_and(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some_and(|host| !host.is_empty())
        });
        if !is_valid {
            return Err(WebhookConfigError::Url(url));
        }
        let pem = |section: &Value, field: &str| content(section, field, folder);
        let certificate = pem(user, "client-certificate")?;
        Ok(Self {
            url,
            authorities: pem(cluster, "certificate-authority")?,
            is_insecure: cluster["insecure-skip-tls-verify"] == true,
            certificate: certificate.zip(pem(user, "client-key")?),
            token: user["token"].as_str().map(str::to_owned),
        })
    }
}

fn named<'a>(entries: &'a [Value], name: &str) -> Option<&'a Value> {
    entries.iter().find(|entry| entry["name"].as_str().unwrap_or_default() == name)
}

/// The text in `FIELD-data`, or in the file that `FIELD` names.
fn content(section: &Value, field: &str, folder: &Path) -> Result<Option<String>, WebhookConfigError> {
    let data_field = format!("{field}-data");
    if let Some(data) = section[&data_field].as_str() {
        let bytes = STANDARD.decode(data).map_err(|cause| WebhookConfigError::NotBase64(data_field.clone(), cause))?;
        return String::from_utf8(bytes).map(Some).map_err(|cause| WebhookConfigError::NotText(data_field, cause));
    }
    let Some(path) = section[field].as_str().filter(|path| !path.is_empty()) else { return Ok(None) };
    let text = std::fs::read_to_string(folder.join(path));
    text.map(Some).map_err(|cause| WebhookConfigError::File { field: field.to_owned(), path: path.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_is_described_by_a_kubeconfig() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("ca.crt"), "CA").unwrap();
        let parse = |text: &str| WebhookConfig::parse(text.as_bytes(), dir.path());
        let text = "clusters: [{name: a, cluster: {server: 'https://a/x', certificate-authority: ca.crt}}]\n\
            users: [{name: u, user: {token: t, client-certificate-data: Qw==, client-key-data: Sw==}}]\n\
            contexts: [{name: c, context: {cluster: a, user: u}}]\ncurrent-context: c\n";
        let expected = WebhookConfig {
            url: "https://a/x".into(),
            authorities: Some("CA".into()),
            is_insecure: false,
            certificate: Some(("C".into(), "K".into())),
            token: Some("t".into()),
        };
        assert_eq!(parse(text).unwrap(), expected);
        let error = |text: &str| parse(text).unwrap_err().to_string();
        assert_eq!(error("users: []"), "it has no cluster");
        assert!(error("clusters: [{name: a, cluster: {server: a}}]").starts_with("a: expected a URL"));
        let missing = "clusters: [{name: a, cluster: {server: 'http://a', certificate-authority: no.crt}}]";
        assert!(error(missing).starts_with("certificate-authority: cannot read no.crt: "));
    }
}
