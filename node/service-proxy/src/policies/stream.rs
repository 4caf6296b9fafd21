//! Reads the objects of network policies from the API server.

use std::time::Duration;

use api::policy_objects::{PATH, PolicyUpdate};
use futures::{AsyncBufReadExt, StreamExt, pin_mut};
use http::Request;
use kube::Client;
use seam::Seam;

use super::PolicyWatch;
use super::objects::PolicyObjects;

/// Wait before a broken stream is opened again.
const RETRY: Duration = Duration::from_secs(1);
/// A stream without a line for this time is broken: the server sends one at least every 30 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(90);

/// A stream that ended.
#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error("request network policies: {0}")]
    Request(#[from] kube::Error),
    #[error("read network policies: {0}")]
    Read(#[from] std::io::Error),
    #[error("parse network policies: {0}")]
    Decode(#[from] serde_json::Error),
    #[error("the API server has stopped sending network policies")]
    Silence,
    #[error("the known network policies are older than a pod of this node")]
    Outdated,
}

/// The node's client of the stream.
pub(super) struct PolicyStream {
    watch: PolicyWatch,
    seam: Seam,
    client: Client,
    node: String,
    /// Whether the last request was refused.
    is_refused: bool,
}

impl PolicyStream {
    pub(super) fn new(watch: PolicyWatch, seam: Seam, client: Client, node: String) -> Self {
        Self { watch, seam, client, node, is_refused: false }
    }

    /// Follows the objects for ever.
    pub(super) async fn follow(mut self) {
        loop {
            self.follow_once().await;
            self.seam.sleep(RETRY).await;
        }
    }

    /// Follows the objects until the stream ends.
    async fn follow_once(&mut self) {
        match self.read().await {
            Err(StreamError::Request(kube::Error::Api(status))) if matches!(status.code, 403 | 404) => {
                if !std::mem::replace(&mut self.is_refused, true) {
                    tracing::warn!(%status, "the API server refuses to send network policies; keeping their rules");
                }
            }
            Err(error) => tracing::debug!(%error, "stream of network policies interrupted; retrying"),
            Ok(()) => {}
        }
    }

    async fn read(&mut self) -> Result<(), StreamError> {
        let (seam, client) = (self.seam.clone(), self.client.clone());
        let request = Request::get(PATH).body(Vec::new()).map_err(kube::Error::HttpError)?;
        let stream = seam.timeout(SILENCE_MAX, client.request_stream(request)).await;
        let stream = stream.map_err(|_| StreamError::Silence)??;
        self.is_refused = false;
        pin_mut!(stream);
        let mut lines = stream.lines();
        // Objects of a new list, until it is complete.
        let mut listed = Some(PolicyObjects::new());
        loop {
            let line = tokio::select! {
                line = seam.timeout(SILENCE_MAX, lines.next()) => line.map_err(|_| StreamError::Silence)?,
                // A long list would never end if waiting pods interrupted it.
                () = self.watch.outdated.notified(), if listed.is_none() => return Err(StreamError::Outdated),
            };
            let Some(line) = line.transpose()? else { return Ok(()) };
            if line.is_empty() {
                continue;
            }
            match (serde_json::from_str(&line)?, &mut listed) {
                (PolicyUpdate::Begin, _) => listed = Some(PolicyObjects::new()),
                (PolicyUpdate::Complete, objects) => objects.take().into_iter().for_each(|all| self.watch.replace(all)),
                (update, Some(objects)) => objects.apply(update, &self.node),
                (update @ (PolicyUpdate::Policy { .. } | PolicyUpdate::PolicyGone(..)), None) => {
                    self.watch.change(|objects| objects.apply(update, &self.node));
                    self.watch.policies_changed.send_replace(());
                }
                (update, None) => self.watch.change(|objects| objects.apply(update, &self.node)),
            }
        }
    }
}

#[cfg(test)]
mod tests;
