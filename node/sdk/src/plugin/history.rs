//! The recent past of a cluster, from its watch history.

use std::time::Duration;

use api::json::{items, text};
use api::meta::{Revision, Timestamp};
use api_client::empty_request;
use cli::{Client, CommandError};
use futures::AsyncBufReadExt;
use http::Method;
use serde_json::Value;

/// Code of answers about a revision that is no longer kept.
const GONE: u16 = 410;
/// Objects by which the time of a revision is known: each node renews its Lease every ten seconds.
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Leases that are read of each revision.
const LEASES_MAX: usize = 50;
/// Time without an event after which a watch has caught up.
const QUIET: Duration = Duration::from_secs(1);
/// Longest wait for an event that is known to exist.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The revisions from a time until now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    start: Revision,
    end: Revision,
    /// The time at which the history begins, if it does not reach back as far as it should.
    pub(super) reached: Option<Timestamp>,
}

impl Period {
    /// Finds the revisions since a time.
    pub(super) async fn since(client: &Client, begin: Timestamp) -> Result<Self, CommandError> {
        let end = revision(&get(client, "/api/v1/namespaces?limit=1").await?);
        let (start, reached) = find_start(client, begin, end).await?;
        Ok(Self { start, end, reached })
    }

    /// Lists a collection as it was at the start.
    pub(super) async fn list_at_start(self, client: &Client, path: &str) -> Result<Value, CommandError> {
        get(client, &format!("{path}?resourceVersion={}&resourceVersionMatch=Exact", self.start)).await
    }

    /// Passes the watch events of a collection in this period to `visit`, oldest first.
    pub(super) async fn follow(
        self,
        client: &Client,
        path: &str,
        mut visit: impl AsyncFnMut(Value),
    ) -> Result<(), CommandError> {
        let Self { start, end, .. } = self;
        // Silence alone does not tell a watch that has caught up from a busy server.
        let last = get(client, &format!("{path}?resourceVersion={end}&resourceVersionMatch=Exact")).await?;
        let newest = items(&last, "/items").iter().map(revision).max().unwrap_or(start);
        let patience = |seen: Revision| if seen < newest { EVENT_TIMEOUT } else { QUIET };

        let watch =
            empty_request(Method::GET, &format!("{path}?resourceVersion={start}&watch=true"), "application/json")?;
        let mut stream = Box::pin(client.stream(watch).await?);
        let (mut line, mut seen) = (String::new(), start);
        while seen < end
            && let Ok(Ok(1..)) = tokio::time::timeout(patience(seen), stream.read_line(&mut line)).await
        {
            let event: Value = serde_json::from_str(&line).unwrap_or_default();
            line.clear();
            seen = seen.max(revision(&event["object"]));
            visit(event).await;
        }
        Ok(())
    }
}

/// The path of all objects of a resource.
pub(super) fn collection_path(group: &str, version: &str, plural: &str) -> String {
    if group.is_empty() { format!("/api/{version}/{plural}") } else { format!("/apis/{group}/{version}/{plural}") }
}

pub(super) async fn get(client: &Client, path: &str) -> Result<Value, CommandError> {
    client.json(empty_request(Method::GET, path, "application/json")?).await
}

/// The revision of a list or object.
pub(super) fn revision(object: &Value) -> Revision {
    Revision(text(object, "/metadata/resourceVersion").parse().unwrap_or_default())
}

/// Finds the last revision before a time. If the history begins later, returns its first revision with its time.
async fn find_start(
    client: &Client,
    begin: Timestamp,
    end: Revision,
) -> Result<(Revision, Option<Timestamp>), CommandError> {
    let (mut low, mut high) = (Revision::ZERO, end);
    let (mut is_gone, mut reached) = (false, Timestamp::now());
    while high.0 - low.0 > 1 {
        let middle = Revision(low.0 + (high.0 - low.0) / 2);
        let path = format!("{LEASES}?resourceVersion={middle}&resourceVersionMatch=Exact&limit={LEASES_MAX}");
        match get(client, &path).await {
            Err(CommandError::Server { code: GONE, .. }) => (low, is_gone) = (middle, true),
            Err(error) => return Err(error),
            Ok(leases) => {
                let renewals = items(&leases, "/items").iter().filter_map(|one| api::time::at(one, "/spec/renewTime"));
                match renewals.max() {
                    Some(time) if time <= begin => (low, is_gone) = (middle, false),
                    time => {
                        high = middle;
                        reached = time.unwrap_or(reached);
                    }
                }
            }
        }
    }
    Ok(match (is_gone, low) {
        (true, _) => (high, Some(reached)),
        // The cluster is younger.
        (false, Revision::ZERO) => (high, None),
        (false, low) => (low, None),
    })
}
