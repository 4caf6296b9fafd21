//! New credentials for a running agent, when the cluster's CAs are rotated.
//!
//! `bireme certs rotate` writes the fingerprint of the wanted CAs to the Node's [`REQUESTED`] annotation. An agent with other
//! CAs asks its owner for new credentials. Once it has them and has renewed its pods' tokens, it sets [`CONFIRMED`].

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::Patch;
use kube::{Client, ResourceExt};
use node_client::raw_object::RawApi;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::sync::{Notify, watch};

use crate::context::Context;
use crate::pod_handle::PodSignal;
use crate::pods::Pods;

/// Annotation of a Node with the [`fingerprint`] of the CAs that it should have.
pub const REQUESTED: &str = "bireme.dev/requested-cas";
/// Annotation of a Node with the [`fingerprint`] of the last request that it has fulfilled.
pub const CONFIRMED: &str = "bireme.dev/confirmed-cas";
/// Time after which an open request is handled again.
const RETRY: Duration = Duration::from_secs(5);
/// Timeout of the confirmation.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies the credentials of a node by the CAs of users among them (PEM).
#[must_use]
pub fn fingerprint(user_cas: &str) -> String {
    hex::encode(&Sha256::digest(user_cas)[..16])
}

/// Credentials of an agent, as in [`crate::AgentConfig`].
#[derive(Clone, Copy)]
pub struct Credentials<'a> {
    /// Kubeconfig for the API server.
    pub kubeconfig: &'a str,
    /// Certificate chain and key of the node endpoint, PEM.
    pub serving: (&'a str, &'a str),
    /// CAs of the API server as a client of the node endpoint, PEM.
    pub client_cas: &'a str,
    /// CAs of users, PEM.
    pub user_cas: &'a str,
}

impl std::fmt::Debug for Credentials<'_> {
    /// Omits the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// The CAs that the agent has, and those that it should have.
#[derive(Clone, Debug)]
struct Fingerprints {
    own: String,
    /// The request that is not confirmed yet.
    requested: Option<String>,
}

/// The state of requests for new credentials.
#[derive(Debug)]
pub(crate) struct Renewal {
    fingerprints: watch::Sender<Fingerprints>,
    /// Tells the agent's owner to get new credentials.
    pub(crate) outdated: Notify,
}

impl Renewal {
    pub(crate) fn new(user_cas: &str) -> Self {
        let fingerprints = watch::Sender::new(Fingerprints { own: fingerprint(user_cas), requested: None });
        Self { fingerprints, outdated: Notify::new() }
    }

    /// Reads the annotations of the agent's own Node.
    pub(crate) fn observe(&self, node: &Node) {
        let annotations = node.annotations();
        let requested = annotations.get(REQUESTED).filter(|requested| annotations.get(CONFIRMED) != Some(requested));
        self.fingerprints.send_if_modified(|state| {
            std::mem::replace(&mut state.requested, requested.cloned()).as_ref() != requested
        });
    }

    /// Whether the agent has these CAs.
    pub(crate) fn has(&self, user_cas: &str) -> bool {
        self.fingerprints.borrow().own == fingerprint(user_cas)
    }

    /// Records that the agent has new credentials.
    pub(crate) fn set_own(&self, user_cas: &str) {
        self.fingerprints.send_modify(|state| state.own = fingerprint(user_cas));
    }

    /// Handles requests for as long as the agent runs.
    pub(crate) async fn run(self: Arc<Self>, context: Arc<Context>, pods: Arc<Pods>, client: Client) {
        let mut changes = self.fingerprints.subscribe();
        loop {
            let open = changes.wait_for(|state| state.requested.is_some()).await.map(|state| state.clone());
            let Ok(Fingerprints { own, requested }) = open else { return };

            if requested.as_ref() == Some(&own) {
                renew_tokens(&context, &pods).await;
                confirm(&context, &client, &own).await;
            } else {
                self.outdated.notify_one();
            }
            // A timeout only means that the request is still open.
            context.seam.timeout(RETRY, changes.changed()).await.ok();
        }
    }
}

/// Replaces the tokens of all pods. This waits for the request, because only then do all members sign with the new key.
async fn renew_tokens(context: &Context, pods: &Pods) {
    for handle in pods.all() {
        if let Err(error) = context.tokens.renew(context, &handle.pod()).await {
            tracing::warn!(%error, "cannot renew the token of a pod; the refresh of its volumes tries again");
        }
        handle.send(PodSignal::VolumeSourceChanged);
    }
}

async fn confirm(context: &Context, client: &Client, fingerprint: &str) {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {CONFIRMED: fingerprint}}}));
    let nodes = RawApi::all::<Node>(client);
    match context.seam.timeout(CONFIRM_TIMEOUT, nodes.patch(&context.facts.name, &patch)).await {
        Ok(Ok(_)) => tracing::info!(fingerprint, "the node and its pods have credentials for the rotated CAs"),
        Ok(Err(error)) => tracing::warn!(%error, "cannot confirm the rotated CAs; retrying"),
        Err(error) => tracing::warn!(%error, "cannot confirm the rotated CAs; retrying"),
    }
}
