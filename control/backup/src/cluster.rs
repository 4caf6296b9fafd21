//! A blocking client of the API and of the nodes' volumes, for backups, restores and moves.

use std::time::Duration;

use anyhow::Context;
use api::json::{items, text};
use api::storage::{CLAIMS_AND_DOCKER, HOSTNAME_LABEL, TRANSFERS_VOLUMES_ANNOTATION, VOLUMES_DIRECTORY_ANNOTATION};
use api_client::{empty_request, json_request};
use cli::{Client, CommandError};
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, Method};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::runtime::Runtime;
use volume_transfer::{Connection, PROTOCOL, Session};

/// Timeout of a request to the API server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates a runtime whose thread moves the data of connections while the caller blocks.
pub(crate) fn background_runtime() -> anyhow::Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.context("cannot start the async runtime")
}

/// Creates a runtime that runs only while the caller blocks on it.
pub(crate) fn single_threaded_runtime() -> anyhow::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the async runtime")
}

/// A node that stores volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StorageNode {
    pub(crate) name: String,
    pub(crate) hostname: String,
    /// The directory of its provisioned volumes.
    pub(crate) root: String,
    pub(crate) is_ready: bool,
    pub(crate) is_cordoned: bool,
    pub(crate) has_docker: bool,
}

impl StorageNode {
    /// Reads a Node; `None` for one that stores no volumes, such as a kubelet.
    fn of(node: &Value) -> Option<Self> {
        let (metadata, annotations) = (&node["metadata"], &node["metadata"]["annotations"]);
        let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
        Some(Self {
            name: text(metadata, "/name").to_owned(),
            hostname: metadata["labels"][HOSTNAME_LABEL].as_str().unwrap_or_default().to_owned(),
            root: annotations[VOLUMES_DIRECTORY_ANNOTATION].as_str()?.trim_end_matches('/').to_owned(),
            is_ready: items(node, "/status/conditions").iter().any(is_ready),
            is_cordoned: node["spec"]["unschedulable"] == true,
            has_docker: annotations[TRANSFERS_VOLUMES_ANNOTATION] == CLAIMS_AND_DOCKER,
        })
    }
}

/// A cluster.
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) runtime: Runtime,
}

impl Cluster {
    /// Creates the client in a new runtime.
    pub(crate) fn connect(client: impl Future<Output = Result<Client, CommandError>>) -> anyhow::Result<Self> {
        let runtime = background_runtime()?;
        Ok(Self { client: runtime.block_on(client)?, runtime })
    }

    fn wait<T>(&self, request: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
        let timed_out = |_| CommandError::Unreachable(format!("no response within {REQUEST_TIMEOUT:?}"));
        self.runtime.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, request).await }).map_err(timed_out)?
    }

    /// Returns an object, if it exists.
    pub(crate) fn find(&self, path: &str) -> Result<Option<Value>, CommandError> {
        match self.wait(self.client.get(path)) {
            Err(error) if error.is_not_found() => Ok(None),
            object => object.map(Some),
        }
    }

    pub(crate) fn list(&self, path: &str) -> Result<Vec<Value>, CommandError> {
        let mut list = self.wait(self.client.get(path))?;
        Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    /// Sends a `POST` or `DELETE` request, or a merge patch.
    pub(crate) fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, CommandError> {
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        self.wait(self.client.json(json_request(method, path, content_type, body)?))
    }

    /// Lists objects as a type that has the fields which the caller needs.
    pub(crate) fn list_as<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<Vec<T>> {
        serde_json::from_value(self.list(path)?.into()).with_context(|| format!("unexpected objects at {path}"))
    }

    /// Sends a `POST` request without the client's retries, which would hide a refusal with status 429 for minutes.
    pub(crate) fn post_once(&self, path: &str, body: &Value) -> Result<Value, CommandError> {
        let request = json_request(Method::POST, path, "application/json", body)?.map(Into::into);
        self.wait(async {
            let (head, body) = self.client.forward(request).await?.into_parts();
            let body = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
            if head.status.is_success() {
                Ok(body)
            } else {
                Err(CommandError::from_status(head.status.as_u16(), &body))
            }
        })
    }

    pub(crate) fn nodes(&self) -> Result<Vec<StorageNode>, CommandError> {
        Ok(self.list("/api/v1/nodes")?.iter().filter_map(StorageNode::of).collect())
    }

    /// Returns a node, unless it has been deleted.
    pub(crate) fn node(&self, name: &str) -> anyhow::Result<Option<StorageNode>> {
        let node = self.find(&format!("/api/v1/nodes/{name}"))?;
        node.map(|node| StorageNode::of(&node).with_context(|| format!("node {name} stores no volumes"))).transpose()
    }

    /// Starts a session with a node.
    pub(crate) fn session(&self, node: &StorageNode) -> anyhow::Result<Session> {
        let name = &node.name;
        let path = format!("/api/v1/nodes/{name}/proxy{}", volume_transfer::PATH);
        let mut request = empty_request(Method::POST, &path, "*/*")?.map(Into::into);
        request.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        request.headers_mut().insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
        let stream = self.wait(self.client.upgrade(request)).map_err(|error| match error {
            CommandError::Server { code: 401 | 403, .. } => anyhow::Error::new(error),
            _ => anyhow::Error::new(error).context(format!(
                "cannot reach node {name} (if it is gone for good, run `kubectl delete node {name}`)"
            )),
        })?;

        let (connection, relay) = Connection::over(stream).context("cannot create a socket")?;
        // The session reports a failure of the relay as a broken connection.
        drop(self.runtime.spawn(relay));
        Ok(Session::new(connection))
    }
}
