//! The specification of a Wasm container for its worker.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{BackendSettings, Grants, Reuse, ServiceNames};

/// Header with which the node marks its probes of a Wasm container. The guest does not see it.
pub const PROBE_HEADER: &str = "bireme-probe";

/// Program, and everything that it is granted. All else is denied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerSpec {
    /// Binary format of the artifact.
    pub form: BinaryFormat,
    /// Entry point of the artifact.
    pub entry: EntryPoint,
    /// Arguments; the first is the program's name.
    pub args: Vec<String>,
    /// Environment, in order.
    pub env: Vec<(String, String)>,
    /// Directories of the guest.
    pub preopens: Vec<Preopen>,
    /// Memory limit of the container in bytes, which all its instances share.
    pub memory_limit: Option<u64>,
    /// CPU limit of the container in thousandths of a core, which bounds the threads for requests.
    #[serde(default)]
    pub cpu_limit_milli: Option<u64>,
    /// Port on which an HTTP component is served.
    pub port: Option<u16>,
    /// Addresses of the pod, which determine the IP families to listen on. Both if empty.
    pub addresses: Vec<IpAddr>,
    /// The guest's grants.
    #[serde(flatten)]
    pub grants: Grants,
    /// The backends of its state and messages.
    #[serde(default)]
    pub backends: BackendSettings,
    /// Longest time for one HTTP request. Without it, only [`WorkerSpec::DEFAULT_REQUEST_TIMEOUT`] applies.
    pub request_timeout: Option<Duration>,
    /// Number of HTTP requests that one instance handles.
    #[serde(default)]
    pub reuse: Reuse,
    /// Maximum number of concurrent requests or messages; the worker's default if absent.
    #[serde(default)]
    pub concurrency: Option<NonZeroU32>,
    /// Whether an HTTP server goes on serving after the stop signal while requests keep arriving, as they do in a pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lame_duck: bool,
    /// The value of [`PROBE_HEADER`] in the node's probes. Without it, probes are recognized by their user agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_token: Option<String>,
    /// Whether a handler goes on after its client has disconnected; by default, it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finish_requests: Option<bool>,
    /// Names of Services for outgoing HTTP, if their addresses do not work.
    #[serde(default)]
    pub services: Option<ServiceNames>,
    /// The callers that an HTTP filter accepts. Only `wasm run` names none, and accepts any.
    #[serde(default)]
    pub filter_callers: Option<FilterCallers>,
}

impl WorkerSpec {
    /// Longest time without progress of an HTTP request, as in many reverse proxies.
    pub const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

    /// A program with its name as the only argument, and without any grant.
    #[must_use]
    pub fn without_grants(form: BinaryFormat, entry: EntryPoint, name: &str) -> Self {
        Self {
            form,
            entry,
            args: vec![name.to_owned()],
            env: Vec::new(),
            preopens: Vec::new(),
            memory_limit: None,
            cpu_limit_milli: None,
            port: None,
            addresses: Vec::new(),
            grants: Grants::default(),
            backends: BackendSettings::default(),
            request_timeout: None,
            reuse: Reuse::default(),
            concurrency: None,
            lame_duck: false,
            probe_token: None,
            finish_requests: None,
            services: None,
            filter_callers: None,
        }
    }
}

/// The callers that an HTTP filter accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterCallers {
    /// The Ed25519 public key of the cluster's Ingress proxies.
    pub public_key: [u8; 32],
    /// The namespace of the filter's pod.
    pub namespace: String,
}

/// Binary format of an artifact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BinaryFormat {
    /// Core module; it can be a WASI preview 1 command.
    Module,
    /// Component.
    Component,
}

/// Entry point of an artifact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EntryPoint {
    /// Runs to its end: `wasi:cli/run` of a component, `_start` of a module.
    Command,
    /// Handles HTTP requests: `wasi:http/incoming-handler`, in WASI 0.3 `wasi:http/handler`.
    Http,
    /// Handles messages, and no HTTP requests: `wasmcloud:messaging/handler`, or Spin's `inbound-redis`.
    Messaging,
    /// None: a library, which no container can start.
    Reactor,
}

/// Directory of the worker's mount namespace that the guest can open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preopen {
    /// Path in the worker.
    pub host: PathBuf,
    /// Path in the guest.
    pub guest: String,
    /// Whether writing is denied.
    pub read_only: bool,
}
