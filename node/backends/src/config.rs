//! The runtime configuration: the backend behind each label.
//!
//! The format is that of Spin's `runtime-config.toml`, with more sections and types.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::Deserialize;

/// Label that works without configuration.
pub const DEFAULT_LABEL: &str = "default";

/// Sections of Spin's format that are refused, each with what to do instead.
const UNSUPPORTED_SECTIONS: [(&str, &str); 3] = [
    ("outbound_networking", "remove it, and block networks with a NetworkPolicy"),
    ("outbound_http", "remove it; outgoing connections are pooled and limited without it"),
    ("client_tls", "mount further CAs as /etc/ssl/certs/ca-certificates.crt; client certificates need a proxy"),
];

/// Backends by label. Unknown sections, types and keys are errors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RuntimeConfig {
    /// Key-value stores.
    pub key_value_store: BTreeMap<String, KeyValueConfig>,

    /// SQLite databases.
    pub sqlite_database: BTreeMap<String, SqliteConfig>,

    /// PostgreSQL databases of interfaces in which the guest names no address.
    pub postgres_database: BTreeMap<String, PostgresConfig>,

    /// Blob stores.
    pub blob_store: BTreeMap<String, BlobConfig>,

    /// Message brokers.
    pub message_broker: BTreeMap<String, BrokerConfig>,

    /// The server of language models.
    pub llm_compute: Option<LlmConfig>,

    /// Sources of a Spin application's variables.
    #[serde(alias = "config_provider")]
    pub variables_provider: Vec<VariablesProvider>,

    /// Maximum memory of one instance of a Spin component, in bytes.
    pub max_instance_memory: Option<usize>,

    /// Directory with the files of the default key-value store and database, unless they have a section.
    pub state_dir: Option<String>,

    /// Directory in which Spin keeps logs. It is accepted and not used.
    pub log_dir: Option<String>,
}

/// A source of a Spin application's variables.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum VariablesProvider {
    /// The container's environment.
    Env {
        /// Prefix of the names, without the underscore that follows it.
        prefix: Option<String>,
        /// A file of the container with further `NAME=VALUE` lines.
        dotenv_path: Option<String>,
    },
}

/// Backend of a key-value store.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum KeyValueConfig {
    /// The default store, or a file.
    #[serde(rename = "default", alias = "spin")]
    Default {
        /// File in which Spin keeps the store.
        path: Option<String>,
    },
    /// Redis or Valkey.
    Redis {
        /// `redis://` or `rediss://` URL.
        url: Confidential,
    },
    /// A key-value bucket of NATS JetStream.
    Nats {
        /// `nats://` or `tls://` URL.
        url: Confidential,
        /// Name of the bucket; by default the label, with underscores for dots.
        bucket: Option<String>,
    },
}

/// Backend of an SQLite database.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum SqliteConfig {
    /// The default store, or a file.
    #[serde(rename = "default", alias = "spin")]
    Default {
        /// File in which Spin keeps the database.
        path: Option<String>,
    },
}

/// A PostgreSQL database.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PostgresConfig {
    /// Connection URL, or `key=value` pairs.
    pub url: Confidential,
}

/// Backend of a blob store.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum BlobConfig {
    /// The default store.
    Default {},
    /// A bucket of S3-compatible storage.
    S3(crate::blobs::s3::S3Config),
}

/// A message broker.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum BrokerConfig {
    /// NATS.
    Nats {
        /// `nats://` or `tls://` URL.
        url: Confidential,
    },
    /// Redis or Valkey.
    Redis {
        /// `redis://` or `rediss://` URL.
        url: Confidential,
    },
}

/// A server of language models.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum LlmConfig {
    /// An HTTP server.
    RemoteHttp {
        /// `http://` or `https://` URL.
        url: Confidential,
        /// Bearer token.
        auth_token: Option<Confidential>,
        /// The server's protocol.
        #[serde(default)]
        api_type: LlmApi,
    },
}

/// Protocol of a server of language models.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LlmApi {
    /// Spin's own protocol.
    #[default]
    #[serde(rename = "default")]
    Spin,
    /// OpenAI's chat completions and embeddings.
    OpenAi,
}

/// A value that can contain credentials. Its `Debug` output hides it.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct Confidential(pub String);

impl fmt::Debug for Confidential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Confidential(…)")
    }
}

/// An invalid runtime configuration. The message does not quote the text, which can contain credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct ConfigError {
    line: usize,
    message: String,
}

impl RuntimeConfig {
    /// Whether it names a file for a key-value store or a database.
    #[must_use]
    pub fn names_files(&self) -> bool {
        self.state_dir.is_some()
            || self.key_value_store.values().any(|store| matches!(store, KeyValueConfig::Default { path: Some(_) }))
            || self.sqlite_database.values().any(|SqliteConfig::Default { path }| path.is_some())
    }

    /// Parses a runtime configuration in TOML.
    ///
    /// # Errors
    /// The text is invalid, or has something that is not supported.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        toml::from_str(text).map_err(|error: toml::de::Error| {
            let offset = error.span().map_or(0, |span| span.start);
            let line = text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
            let is_named = |section: &str| error.message().starts_with(&format!("unknown field `{section}`"));
            let message = match UNSUPPORTED_SECTIONS.iter().find(|(section, _)| is_named(section)) {
                Some((section, remedy)) => format!("`{section}` is not supported: {remedy}"),
                None if text.lines().nth(line - 1).is_some_and(|line| line.contains('\u{a0}')) => {
                    format!(
                        "{}; the line has a no-break space (U+00A0): replace it with an ordinary space",
                        error.message()
                    )
                }
                None => error.message().to_owned(),
            };
            ConfigError { line, message }
        })
    }

    /// Returns the file in which Spin keeps a key-value store.
    pub(crate) fn key_value_file(&self, label: &str) -> Option<PathBuf> {
        match self.key_value_store.get(label) {
            Some(KeyValueConfig::Default { path }) => path.as_ref().map(PathBuf::from),
            Some(_) => None,
            None => self.state_file(label, "sqlite_key_value.db"),
        }
    }

    /// Returns the file in which Spin keeps a database.
    #[must_use]
    pub fn sqlite_file(&self, label: &str) -> Option<PathBuf> {
        match self.sqlite_database.get(label) {
            Some(SqliteConfig::Default { path }) => path.as_ref().map(PathBuf::from),
            None => self.state_file(label, "sqlite_db.db"),
        }
    }

    fn state_file(&self, label: &str, name: &str) -> Option<PathBuf> {
        let directory = self.state_dir.as_ref().filter(|directory| label == DEFAULT_LABEL && !directory.is_empty())?;
        Some(Path::new(directory).join(name))
    }
}

#[cfg(test)]
mod spin_tests {
    use super::*;

    #[test]
    fn settings_of_spin_are_used_or_refused_by_name() {
        let text = "state_dir = '/state'\nmax_instance_memory = 9\n[[config_provider]]\ntype = 'env'\nprefix = 'APP'";
        let config = RuntimeConfig::parse(text).unwrap();
        assert_eq!((config.max_instance_memory, config.variables_provider.len()), (Some(9), 1));

        for (text, expected) in [
            ("[outbound_networking]\nblock_networks = ['private']", "`outbound_networking` is not supported"),
            ("[[client_tls]]\nhosts = ['a']", "`client_tls` is not supported"),
            ("[[variables_provider]]\ntype = 'vault'", "`vault`"),
            ("[key_value_store.default]\ntype = 'azure_cosmos'", "`azure_cosmos`"),
            ("[llm_compute]\ntype = 'spin'", "`spin`, expected `remote_http`"),
            ("[sqlite_database.default]\ntype = 'libsql'", "`libsql`"),
        ] {
            let error = RuntimeConfig::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
