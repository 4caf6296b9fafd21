//! Arguments of `wasm`.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::{Build, New, ReportFormat, Target, WasmStore};

/// Options of `wasm`.
#[derive(Clone, Debug, Args)]
pub struct Wasm {
    /// Subcommand.
    #[command(subcommand)]
    pub command: WasmCommand,
}

/// Commands for Wasm. Only `grants` and `store` use a cluster.
#[derive(Clone, Debug, Subcommand)]
pub enum WasmCommand {
    /// Create a project in Rust, C, Go, Python or JavaScript
    New(New),
    /// Build a project into a component, using its language's toolchain
    Build(Build),
    /// Show the type, imports and exports of a component or module
    Inspect(Inspect),
    /// Run a component or module locally, with the same limits and permissions as in a pod
    ///
    /// Access to files and the network is denied unless a flag grants it. Exits with the program's exit code.
    Run(Box<Run>),
    /// Push a .wasm file to a registry as a CNCF Wasm OCI artifact
    Push(Push),
    /// Print the annotations that grant what a pod's Wasm containers used or were denied
    Grants(ShowGrants),
    /// Query, change, back up and restore the default store of a workload or of `wasm run`
    Store(Box<WasmStore>),
}

/// Options of `wasm grants`.
#[derive(Clone, Debug, Args)]
pub struct ShowGrants {
    /// Pod as `NAME` or `pod/NAME`
    pub pod: String,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}

/// Options of `wasm inspect`.
#[derive(Clone, Debug, Args)]
pub struct Inspect {
    /// Path to a .wasm file or a Spin application, or an OCI reference
    pub artifact: String,
    /// Output format [default: text]
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
}

/// Options of `wasm run`. What is not granted is denied.
#[derive(Clone, Debug, Args)]
pub struct Run {
    /// Path to a .wasm file or a Spin application, or an OCI reference
    pub artifact: String,
    /// Arguments to pass to the program
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub args: Vec<String>,
    /// Set an environment variable; can be repeated
    #[arg(short, long = "env", value_name = "NAME=VALUE", value_parser = variable)]
    pub env: Vec<(String, String)>,
    /// Set a variable of a Spin application; can be repeated
    #[arg(long = "variable", value_name = "NAME=VALUE", value_parser = variable)]
    pub variables: Vec<(String, String)>,
    /// Mount the host directory DIR at PATH, read-only with `:ro`; can be repeated
    #[arg(short, long = "volume", value_name = "DIR:PATH[:ro]", value_parser = volume)]
    pub volumes: Vec<Volume>,
    /// Set a configuration value for `wasi:config/store`; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = variable)]
    pub config: Vec<(String, String)>,
    /// Provide the content of FILE as the secret NAME; can be repeated
    #[arg(long = "secret", value_name = "NAME=FILE", value_parser = variable)]
    pub secrets: Vec<(String, String)>,
    /// Allow the key-value store with this label, such as `default`; can be repeated
    #[arg(long = "allow-key-value", value_name = "LABEL")]
    pub key_value_stores: Vec<String>,
    /// Allow the SQLite or PostgreSQL database with this label, such as `default`; can be repeated
    #[arg(long = "allow-database", value_name = "LABEL")]
    pub databases: Vec<String>,
    /// Allow the blob container with this name, or all with `*`; can be repeated
    #[arg(long = "allow-blobs", value_name = "CONTAINER")]
    pub blob_containers: Vec<String>,
    /// Allow publishing messages to this subject, which can have wildcards; can be repeated
    #[arg(long = "allow-publish", value_name = "SUBJECT")]
    pub publish: Vec<String>,
    /// Allow the language or embedding model with this name; can be repeated
    #[arg(long = "allow-ai-model", value_name = "MODEL")]
    pub ai_models: Vec<String>,
    /// Deliver the messages of this subject to the component's handler; can be repeated
    #[arg(long = "subscribe", value_name = "SUBJECT")]
    pub subscriptions: Vec<String>,
    /// TOML file that names the servers behind stores, databases and messaging
    #[arg(long, value_name = "FILE")]
    pub runtime_config: Option<PathBuf>,
    /// Directory of the default store [default: one for each artifact, below `stores` in the cache directory]
    #[arg(long, value_name = "DIR")]
    pub store_dir: Option<PathBuf>,
    /// Run SQL in the default store before the program starts, as `spin up --sqlite` does; can be repeated
    #[arg(long, value_name = "SQL|@FILE[:LABEL]")]
    pub sqlite: Vec<String>,
    /// Satisfy imports with the exports of this .wasm file or OCI reference; can be repeated to form a chain
    #[arg(long = "import", value_name = "ARTIFACT")]
    pub imports: Vec<String>,
    /// Rebuild the project and restart the program whenever one of its files changes
    #[arg(long)]
    pub watch: bool,
    /// Use the baseline compiler, which starts a new program several times sooner; only for programs that you trust
    #[arg(long)]
    pub baseline: bool,
    /// Allow outgoing HTTP requests to `HOST` or `*.DOMAIN`, with an optional `:PORT`, or to any host with `*`; can be
    /// repeated
    #[arg(long = "allow-http", value_name = "HOST")]
    pub outgoing_hosts: Vec<String>,
    /// Allow sockets to connect to `ADDRESS`, `RANGE/PREFIX` or `*`, with an optional `:PORT`; `name-lookup` allows DNS
    /// lookups; can be repeated
    #[arg(long = "allow-socket", value_name = "ADDRESS")]
    pub peers: Vec<String>,
    /// Allow all sockets and DNS lookups
    #[arg(long)]
    pub sockets: bool,
    /// Memory limit, in the format of `resources.limits.memory`, such as `64Mi` [default: no limit]
    #[arg(short, long, value_name = "QUANTITY")]
    pub memory: Option<String>,
    /// Loopback address to serve an HTTP component on, or `0.0.0.0` or `::` for all interfaces
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub serve_address: IpAddr,
    /// Port to serve an HTTP component on; 0 chooses a free one
    #[arg(short, long, value_name = "PORT", default_value_t = 8080)]
    pub port: u16,
    /// Timeout for each HTTP request, in milliseconds [default: 60000 without progress]
    #[arg(long, value_name = "MILLISECONDS", value_parser = milliseconds)]
    pub request_timeout: Option<Duration>,
    /// Instance reuse policy for HTTP requests: `per-request`, `per-connection` or `reuse=N`
    #[arg(long, value_name = "POLICY", default_value = "per-request")]
    pub instances: String,
    /// Maximum number of concurrent HTTP requests [default: 1200]
    #[arg(long, value_name = "NUMBER")]
    pub concurrency: Option<NonZeroU32>,
    /// Let an HTTP handler finish after its client has disconnected [default: true]
    #[arg(long, value_name = "BOOLEAN")]
    pub finish_requests: Option<bool>,
    /// Send all granted HTTP requests to this server of `plugin test`
    #[arg(long, hide = true)]
    pub mock_server: Option<std::net::SocketAddr>,
    /// Directory for artifacts
    #[command(flatten)]
    pub kept: KeptArtifacts,
}

/// Options of `wasm push`.
#[derive(Clone, Debug, Args)]
pub struct Push {
    /// Path to the .wasm file or Spin application
    pub file: PathBuf,
    /// Reference to push to, such as `registry.example.com/team/app:v1`
    pub reference: String,
}

/// A directory that a program sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Path on this machine.
    pub host: PathBuf,
    /// Path that the program sees.
    pub guest: String,
    /// Whether writing is refused.
    pub read_only: bool,
}

pub(super) fn variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

fn volume(text: &str) -> Result<Volume, String> {
    let (text, read_only) = text.strip_suffix(":ro").map_or((text, false), |text| (text, true));
    match text.split_once(':') {
        Some((host, guest)) if !host.is_empty() && guest.starts_with('/') => {
            Ok(Volume { host: host.into(), guest: guest.to_owned(), read_only })
        }
        _ => Err("expected DIR:PATH or DIR:PATH:ro, where PATH is absolute".to_owned()),
    }
}

fn milliseconds(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_millis).map_err(|error| format!("expected a number of milliseconds: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_have_two_paths_and_may_be_read_only() {
        let parse = |text: &str| volume(text).map(|volume| (volume.host, volume.guest, volume.read_only));
        assert_eq!(parse("/a:/b"), Ok(("/a".into(), "/b".to_owned(), false)));
        assert_eq!(parse("a/b:/c:ro"), Ok(("a/b".into(), "/c".to_owned(), true)));
        for wrong in ["/a", "/a:b", ":/b", "ro", ""] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_variable_needs_a_name() {
        assert_eq!(variable("A=b=c"), Ok(("A".to_owned(), "b=c".to_owned())));
        assert!(variable("=b").is_err() && variable("A").is_err());
    }
}

/// The option for artifacts that are kept between commands.
#[derive(Clone, Debug, Default, Args)]
pub struct KeptArtifacts {
    /// Cache directory for pulled artifacts and compiled code [default: `wasm` in the default data directory]
    #[arg(long, value_name = "DIR", env = "BIREME_WASM_DIR")]
    pub dir: Option<PathBuf>,
}
