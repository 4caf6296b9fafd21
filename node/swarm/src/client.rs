//! Requests to the API server, with errors as Docker's clients expect them.

use std::time::Duration;

use api::docker_swarm::NAMESPACE;
use api_client::{BodyStream, CommandError, empty_request, json_request};
use docker::error::{Error, Result};
use futures::AsyncBufRead;
use http::Method;
use serde_json::Value;

use crate::object::{Object, Resource};

/// Longest wait for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest transfer of an upload.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(600);
/// Name under which the API records the fields that Docker's clients have set.
const FIELD_MANAGER: &str = "docker";
const JSON: &str = "application/json";

/// A client of the API server. Objects are in [`NAMESPACE`] unless a path or an object says otherwise.
#[derive(Clone, Debug)]
pub(crate) struct Client(api_client::Client);

impl Client {
    pub(crate) async fn connect(kubeconfig: &str) -> Result<Self> {
        let client = api_client::Client::from_kubeconfig(kubeconfig).await.and_then(api_client::Client::without_proxy);
        client.map(Self).map_err(Error::system("connect to the API server"))
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.send(Method::GET, path, JSON, None).await
    }

    /// Lists the objects that match a label selector.
    pub(crate) async fn list(&self, resource: Resource, selector: &str) -> Result<Vec<Value>> {
        self.list_in(NAMESPACE, resource, selector).await
    }

    pub(crate) async fn list_in(&self, namespace: &str, resource: Resource, selector: &str) -> Result<Vec<Value>> {
        let mut list = self.get(&format!("{}?labelSelector={selector}", resource.path(namespace))).await?;
        Ok(if let Value::Array(items) = list["items"].take() { items } else { Vec::new() })
    }

    pub(crate) async fn create(&self, object: &Object) -> Result<Value> {
        let path = format!("{}?fieldManager={FIELD_MANAGER}", object.collection());
        self.send(Method::POST, &path, JSON, Some(&object.body)).await
    }

    /// Creates an object unless one of its name exists.
    pub(crate) async fn ensure(&self, object: &Object) -> Result<()> {
        match self.create(object).await {
            Ok(_) | Err(Error::Conflict(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Replaces an object, provided that it still has the resource version.
    pub(crate) async fn replace(&self, object: &Object) -> Result<()> {
        let path = format!("{}/{}?fieldManager={FIELD_MANAGER}", object.collection(), object.name());
        self.send(Method::PUT, &path, JSON, Some(&object.body)).await.map(drop)
    }

    /// Creates or changes an object by server-side apply, which keeps the fields that others have added.
    pub(crate) async fn apply(&self, object: &Object) -> Result<()> {
        self.send_apply(object, "").await
    }

    /// Asks whether the server would accept [`Client::apply`].
    pub(crate) async fn validate(&self, object: &Object) -> Result<()> {
        self.send_apply(object, "&dryRun=All").await
    }

    async fn send_apply(&self, object: &Object, options: &str) -> Result<()> {
        let path =
            format!("{}/{}?fieldManager={FIELD_MANAGER}&force=true{options}", object.collection(), object.name());
        self.send(Method::PATCH, &path, "application/apply-patch+yaml", Some(&object.body)).await.map(drop)
    }

    /// Applies a JSON merge patch.
    pub(crate) async fn patch(&self, resource: Resource, name: &str, patch: &Value) -> Result<()> {
        let path = format!("{}/{name}?fieldManager={FIELD_MANAGER}", resource.path(NAMESPACE));
        self.send(Method::PATCH, &path, "application/merge-patch+json", Some(patch)).await.map(drop)
    }

    /// Deletes an object with its dependents, if it exists.
    pub(crate) async fn delete(&self, resource: Resource, name: &str) -> Result<()> {
        self.delete_in(NAMESPACE, resource, name).await
    }

    pub(crate) async fn delete_in(&self, namespace: &str, resource: Resource, name: &str) -> Result<()> {
        let path = format!("{}/{name}?propagationPolicy=Background", resource.path(namespace));
        match self.send(Method::DELETE, &path, JSON, None).await {
            Ok(_) | Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the body of a response as a stream.
    pub(crate) async fn stream(&self, path: &str) -> Result<impl AsyncBufRead + use<>> {
        within(REQUEST_TIMEOUT, path, async { self.0.stream(empty_request(Method::GET, path, "*/*")?).await }).await
    }

    pub(crate) async fn upload(&self, path: &str, body: BodyStream) -> Result<()> {
        within(UPLOAD_TIMEOUT, path, self.0.upload(path, body)).await.map(drop)
    }

    async fn send(&self, method: Method, path: &str, content_type: &str, body: Option<&Value>) -> Result<Value> {
        let request = match body {
            Some(body) => json_request(method, path, content_type, body),
            None => empty_request(method, path, JSON),
        };
        within(REQUEST_TIMEOUT, path, async { self.0.json(request?).await }).await
    }
}

async fn within<T>(limit: Duration, path: &str, request: impl Future<Output = api_client::Result<T>>) -> Result<T> {
    let attempt = || format!("request {path} from the API server");
    let response = tokio::time::timeout(limit, request).await.map_err(|elapsed| Error::system(attempt())(elapsed))?;
    response.map_err(|error| match error {
        CommandError::Server { code: 400 | 413 | 422, message, .. } => Error::Invalid(message),
        CommandError::Server { code: 403, message, .. } => Error::Forbidden(message),
        CommandError::Server { code: 404, message, .. } => Error::NotFound(message),
        CommandError::Server { code: 409, message, .. } => Error::Conflict(message),
        other => Error::system(attempt())(other),
    })
}
