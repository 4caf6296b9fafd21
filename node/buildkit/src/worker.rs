//! The description of the node that clients receive, and from which they choose the features to use.

use std::collections::BTreeMap;

use crate::proto::frontend::{Capability, PongResponse};
use crate::proto::{Platform, Version, WorkerRecord};

/// The label without which buildx refuses OCI outputs, cache exports and several platforms, and pushes by itself.
const SNAPSHOTTER_LABEL: &str = "org.mobyproject.buildkit.worker.snapshotter";
const HOST_GATEWAY_LABEL: &str = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";

/// Capabilities of the bridge. Without `return`, buildx hangs; linked targets need the last two.
const FRONTEND_CAPABILITIES: [&str; 6] =
    ["solve.base", "return", "proto.refarray", "gateway.solve.evaluate", "reference.output", "gateway.evaluate"];

/// Capabilities of the solver. Attestations and cache backends are listed so that requests for them arrive and are
/// refused by name: buildx would otherwise drop some of them silently.
const LLB_CAPABILITIES: [&str; 5] =
    ["exporter.multiple", "gc.freespacefilter", "exporter.image.attestations", "cache.gha", "cache.s3"];

/// Capabilities of the LLB with which buildx looks into a remote context. Without them it gives up, instead of sending
/// the request that [`crate::error::Error::RemoteFile`] answers.
const REMOTE_CONTEXT_CAPABILITIES: [&str; 15] = [
    "constraints",
    "platform",
    "meta.description",
    "file.base",
    "source.http",
    "source.http.auth",
    "source.git",
    "source.git.fullurl",
    "source.git.httpauth",
    "source.git.knownsshhosts",
    "source.git.mountsshsock",
    "source.git.subdir",
    "source.git.checksum",
    "source.git.keepgitdir",
    "source.git.skipsubmodules",
];

/// The node, as BuildKit's only worker.
#[derive(Clone, Debug)]
pub struct Worker {
    /// An id that stays the same across restarts.
    pub id: String,
    /// The IP address that `--add-host NAME:host-gateway` stands for, or empty if there is none.
    pub host_gateway: String,
}

impl Worker {
    /// Describes the worker, which runs programs of these platforms.
    pub(crate) fn record(&self, platforms: &[String]) -> WorkerRecord {
        let mut labels = BTreeMap::from([(SNAPSHOTTER_LABEL.to_owned(), "overlayfs".to_owned())]);
        if !self.host_gateway.is_empty() {
            labels.insert(HOST_GATEWAY_LABEL.to_owned(), self.host_gateway.clone());
        }

        let platforms = platforms.iter().map(|name| platform(name)).collect();
        WorkerRecord { id: self.id.clone(), labels, platforms, version: Some(version()) }
    }
}

/// Returns the name and the version of the server.
pub(crate) fn version() -> Version {
    Version { package: "bireme".to_owned(), version: concat!("v", env!("CARGO_PKG_VERSION")).to_owned() }
}

/// Returns the answer to the ping with which each build begins.
pub(crate) fn capabilities(worker: WorkerRecord) -> PongResponse {
    let enabled = |id: &str| Capability { id: id.to_owned(), enabled: true };
    PongResponse {
        frontend_capabilities: FRONTEND_CAPABILITIES.map(enabled).into(),
        llb_capabilities: LLB_CAPABILITIES.into_iter().chain(REMOTE_CONTEXT_CAPABILITIES).map(enabled).collect(),
        workers: vec![worker],
    }
}

/// Splits a name such as `linux/arm/v7`.
fn platform(name: &str) -> Platform {
    let mut parts = name.split('/');
    let mut next = || parts.next().unwrap_or_default().to_owned();
    Platform { os: next(), architecture: next(), variant: next() }
}
