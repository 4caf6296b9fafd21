//! The grants of a container. Everything else is denied.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::Secret;

/// The resources that a container may access. The default grants nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grants {
    /// Hosts for outgoing HTTP, and for databases whose address the guest names: `host` or `*.domain`, each with or
    /// without `:port`, or `*`.
    pub outgoing_hosts: Vec<String>,
    /// Whether `wasi:sockets` and name lookup are allowed without restrictions.
    pub sockets: bool,
    /// Otherwise, the addresses that sockets may send to (`address`, `range/prefix` or `*`, each with or without
    /// `:port`), and `name-lookup` if names may be looked up.
    pub peers: Vec<String>,
    /// Ports that sockets may listen on.
    pub listen_ports: Vec<u16>,
    /// Values of `wasi:config` and of Spin's variables.
    pub config: Vec<(String, String)>,
    /// Secrets by the names that the guest uses.
    pub secrets: Vec<(String, Secret)>,
    /// Labels of key-value stores.
    pub key_value_stores: Vec<String>,
    /// Labels of SQLite and PostgreSQL databases.
    pub databases: Vec<String>,
    /// Names of blob containers, or `*`.
    pub blob_containers: Vec<String>,
    /// Subjects to which messages may be sent, with the wildcards of NATS.
    pub publish: Vec<String>,
    /// Subjects whose messages the guest's handler receives.
    pub subscriptions: Vec<String>,
    /// Names of language and embedding models.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ai_models: Vec<String>,
    /// Kinds of access that the pod grants explicitly, even if with an empty list. For these kinds a Spin application
    /// gets only what both its artifact and the pod grant; for the others, what its artifact grants.
    pub explicit: Vec<AccessKind>,
    /// Origin of these grants, which messages about a missing one name.
    #[serde(skip_serializing_if = "GrantSource::is_unknown")]
    pub source: GrantSource,
}

impl Grants {
    /// Whether [`Grants::outgoing_hosts`] allows every host.
    #[must_use]
    pub fn allows_all_hosts(&self) -> bool {
        self.outgoing_hosts.iter().any(|host| host == "*")
    }

    /// Lets sockets reach the outgoing hosts, and nothing else. They connect to addresses, which no hostname matches.
    pub fn allow_sockets_to_outgoing_hosts(&mut self) {
        let is_address = |host: &&String| {
            host.parse::<SocketAddr>().is_ok() || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        };
        self.sockets = self.allows_all_hosts();
        self.peers = self.outgoing_hosts.iter().filter(is_address).cloned().collect();
    }

    /// Whether a container that was started with these grants has one that `current` lacks. `is_spin` says that it also
    /// has the grants of its artifact. Configuration and secrets are not compared, because their annotations are immutable.
    #[must_use]
    pub fn exceed(&self, current: &Self, is_spin: bool) -> bool {
        let lacks = |list: fn(&Self) -> &Vec<String>| list(self).iter().any(|item| !list(current).contains(item));
        (lacks(|it| &it.outgoing_hosts) && !current.allows_all_hosts())
            || ((self.sockets || lacks(|it| &it.peers)) && !current.sockets)
            || lacks(|it| &it.key_value_stores)
            || lacks(|it| &it.databases)
            || lacks(|it| &it.blob_containers)
            || lacks(|it| &it.publish)
            || lacks(|it| &it.subscriptions)
            || lacks(|it| &it.ai_models)
            || (is_spin && current.explicit.iter().any(|kind| !self.explicit.contains(kind)))
    }
}

/// The place in which a user writes grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GrantSource {
    /// The annotations of a pod, for a container whose name is not known.
    #[default]
    Unknown,
    /// The annotations of a pod, for the container with this name.
    Annotations(String),
    /// The labels of a Docker container.
    Labels,
    /// The options of `bireme wasm run`.
    Options,
}

impl GrantSource {
    fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }

    /// Names the setting that grants a kind of access, for a message.
    pub fn setting(&self, kind: AccessKind) -> String {
        self.choose(kind.annotation(), kind.option())
    }

    /// Names the setting that lists subscriptions, for a message.
    pub fn subscriptions_setting(&self) -> String {
        self.choose("wasm.bireme.dev/subscriptions.", "--subscribe")
    }

    fn choose(&self, annotation: &str, option: &str) -> String {
        match self {
            Self::Unknown => format!("the pod annotation {annotation}<container>"),
            Self::Annotations(container) => format!("the pod annotation {annotation}{container}"),
            Self::Labels => format!("the label {}", annotation.trim_end_matches('.')),
            Self::Options => format!("the option {option}"),
        }
    }
}

/// Kind of access that needs a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessKind {
    /// [`Grants::outgoing_hosts`].
    Host,
    /// [`Grants::sockets`] and [`Grants::peers`].
    Socket,
    /// [`Grants::config`].
    Config,
    /// [`Grants::secrets`].
    Secret,
    /// [`Grants::key_value_stores`].
    KeyValue,
    /// [`Grants::databases`].
    Database,
    /// [`Grants::blob_containers`].
    Blobs,
    /// [`Grants::publish`].
    Publish,
    /// [`Grants::ai_models`].
    Model,
}

impl AccessKind {
    /// Returns the pod annotation that grants it, up to the container's name.
    #[must_use]
    pub fn annotation(self) -> &'static str {
        match self {
            Self::Host => "wasm.bireme.dev/outgoing-hosts.",
            Self::Socket => "wasm.bireme.dev/sockets.",
            Self::Config => "wasm.bireme.dev/config.",
            Self::Secret => "wasm.bireme.dev/secrets.",
            Self::KeyValue => "wasm.bireme.dev/key-value.",
            Self::Database => "wasm.bireme.dev/databases.",
            Self::Blobs => "wasm.bireme.dev/blobs.",
            Self::Publish => "wasm.bireme.dev/publish.",
            Self::Model => "wasm.bireme.dev/ai-models.",
        }
    }

    /// Returns the option of `bireme wasm run` that grants it.
    fn option(self) -> &'static str {
        match self {
            Self::Host => "--allow-http",
            Self::Socket => "--allow-socket",
            Self::Config => "--config",
            Self::Secret => "--secret",
            Self::KeyValue => "--allow-key-value",
            Self::Database => "--allow-database",
            Self::Blobs => "--allow-blobs",
            Self::Publish => "--allow-publish",
            Self::Model => "--allow-ai-model",
        }
    }

    /// Returns the noun for one thing of this kind.
    #[must_use]
    pub fn noun(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Socket => "address",
            Self::Config => "configuration key",
            Self::Secret => "secret",
            Self::KeyValue => "key-value store",
            Self::Database => "database",
            Self::Blobs => "blob container",
            Self::Publish => "subject",
            Self::Model => "model",
        }
    }
}

/// The backends of a container's state and messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackendSettings {
    /// Name that all replicas of the workload share.
    pub workload: String,
    /// Text of a [`backends::RuntimeConfig`].
    pub runtime_config: Option<Secret>,
    /// Location of the workload's default store.
    pub default_store: Option<backends::default_store::Location>,
    /// Whether the container is the server of the default stores, instead of a guest.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub serves_default_store: bool,
    /// Whether that server has run on its volume before, so that an empty volume has lost its files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub store_has_run: bool,
    /// Names of the volumes that outlive the pod, by their mount paths.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub durable_volumes: std::collections::BTreeMap<String, String>,
    /// Directory of the runtime configuration, if its paths are those of the host and not of a container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_directory: Option<std::path::PathBuf>,
    /// The server that gets all granted HTTP requests of the guest, in `bireme plugin test`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mock_server: Option<std::net::SocketAddr>,
}

impl BackendSettings {
    /// Whether a container may use the default store. `image_lists_stores` says that its image grants stores itself.
    #[must_use]
    pub fn needs_default_store(&self, grants: &Grants, image_lists_stores: bool) -> bool {
        let labels = [&grants.key_value_stores, &grants.databases, &grants.blob_containers];
        if !image_lists_stores && labels.iter().all(|labels| labels.is_empty()) {
            return false;
        }

        let text = self.runtime_config.as_ref().map(|text| String::from_utf8_lossy(text.reveal()));
        // The worker reports an invalid configuration.
        let Ok(config) = backends::RuntimeConfig::parse(&text.unwrap_or_default()) else { return false };

        let is_explicit = |kind| grants.explicit.contains(&kind);
        (image_lists_stores && !(is_explicit(AccessKind::KeyValue) && is_explicit(AccessKind::Database)))
            || config.uses_default_store(&grants.key_value_stores, &grants.databases, &grants.blob_containers)
    }
}
