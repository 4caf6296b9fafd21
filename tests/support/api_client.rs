//! Reads and creates objects without kubectl, whose start costs as much processor time as dozens of requests.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use api_kinds::json_path::JsonPath;
use futures::{AsyncBufReadExt, StreamExt};
use http::{Method, Request};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::task::AbortHandle;

use super::wait::{self, LIMIT};

/// Media type of the list of all resources that a server has.
const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// A client of one cluster, with the rights of one kubeconfig.
#[derive(Clone)]
pub(crate) struct ApiClient {
    /// Runs all requests, because the callers can be tasks themselves, which must not wait for others.
    runtime: Arc<Runtime>,
    client: Client,
    resources: Arc<Mutex<Arc<Vec<Resource>>>>,
}

thread_local! {
    /// Clients by network namespace and kubeconfig: threads can have different namespaces, and change them.
    static CLIENTS: RefCell<HashMap<(PathBuf, String), ApiClient>> = RefCell::default();
}

/// A kind of objects that the server has.
#[derive(Debug)]
struct Resource {
    api_version: String,
    kind: String,
    plural: String,
    /// Other names by which kubectl knows it, such as `pod` and `po`.
    names: Vec<String>,
    namespaced: bool,
}

/// States of objects, from a watch that ends with this value.
pub(super) struct States {
    receiver: mpsc::Receiver<Value>,
    watch: AbortHandle,
}

impl Iterator for States {
    type Item = Value;

    fn next(&mut self) -> Option<Value> {
        self.receiver.recv().ok()
    }
}

impl Drop for States {
    fn drop(&mut self) {
        self.watch.abort();
    }
}

/// Runs a request. `None` if it takes too long.
fn run<T: Send + 'static>(runtime: &Runtime, request: impl Future<Output = T> + Send + 'static) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    runtime.spawn(async move { tokio::time::timeout(LIMIT, request).await.map(|response| sender.send(response)) });
    receiver.recv().ok()
}

/// Documents of a manifest that are more than a comment.
fn documents(manifest: &str) -> Vec<String> {
    let mut documents = vec![String::new()];
    for line in manifest.lines() {
        match line.trim_end() {
            "---" => documents.push(String::new()),
            _ => writeln!(documents.last_mut().unwrap(), "{line}").unwrap(),
        }
    }
    let has_content = |text: &String| text.lines().any(|line| !line.trim().is_empty() && !line.trim().starts_with('#'));
    documents.retain(has_content);
    documents
}

/// Fills in a template of paths in braces, as `-o jsonpath` does.
fn print(template: &str, object: &Value) -> String {
    let mut output = String::new();
    let mut rest = template;
    while let Some((text, (path, after))) =
        rest.split_once('{').and_then(|(text, rest)| Some((text, rest.split_once('}')?)))
    {
        let path = JsonPath::parse(path).unwrap_or_else(|| panic!("{path:?} is no JSONPath"));
        let values =
            path.all(object).into_iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        output += text;
        output += &values.collect::<Vec<_>>().join(" ");
        rest = after;
    }
    output + rest
}

impl Resource {
    /// Reads the kinds of a group from the list of all resources.
    fn of_group(group: &Value) -> Vec<Self> {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let name = text(&group["metadata"]["name"]);
        let of_version = |version: Value| {
            let number = text(&version["version"]);
            let api_version = if name.is_empty() { number } else { format!("{name}/{number}") };
            let resource = move |resource: Value| Self {
                api_version: api_version.clone(),
                kind: text(&resource["responseKind"]["kind"]),
                plural: text(&resource["resource"]),
                names: list(&resource["shortNames"]).iter().chain([&resource["singularResource"]]).map(text).collect(),
                namespaced: resource["scope"] == "Namespaced",
            };
            list(&version["resources"]).into_iter().map(resource)
        };
        list(&group["versions"]).into_iter().flat_map(of_version).collect()
    }

    /// Path of all objects of this kind.
    fn collection(&self, namespace: &str) -> String {
        let api = if self.api_version.contains('/') { "apis" } else { "api" };
        let namespace = if self.namespaced { format!("/namespaces/{namespace}") } else { String::new() };
        format!("/{api}/{}{namespace}/{}", self.api_version, self.plural)
    }
}

impl ApiClient {
    /// Returns the client of a kubeconfig, which a restarted cluster may have changed.
    pub(crate) fn open(kubeconfig: &Path) -> Self {
        let namespace = std::fs::read_link("/proc/thread-self/ns/net").unwrap();
        let key = (namespace, std::fs::read_to_string(kubeconfig).unwrap());
        CLIENTS.with_borrow_mut(|clients| clients.entry(key).or_insert_with(|| Self::new(kubeconfig)).clone())
    }

    fn new(kubeconfig: &Path) -> Self {
        // Its thread inherits the network namespace.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let parsed = Kubeconfig::read_from(kubeconfig).unwrap();
        let client = run(&runtime, async move {
            let config = Config::from_custom_kubeconfig(parsed, &KubeConfigOptions::default()).await.unwrap();
            Client::try_from(config).unwrap()
        });
        Self { runtime: Arc::new(runtime), client: client.unwrap(), resources: Arc::default() }
    }

    /// Sends a request, and returns the response or a description of the failure.
    fn request(&self, request: Request<Vec<u8>>) -> Result<String, String> {
        let description = format!("{} {}", request.method(), request.uri());
        let client = self.client.clone();
        let response = run(&self.runtime, async move {
            client.request_text(request).await.map_err(|error| format!("{:#}", anyhow::Error::new(error)))
        });
        response
            .ok_or(format!("no response within {LIMIT:?}"))
            .flatten()
            .map_err(|error| format!("{description}: {error}"))
    }

    /// Sends an object, or a strategic merge patch.
    pub(super) fn send(&self, method: Method, path: &str, body: &Value) -> Result<(), String> {
        let media_type =
            if method == Method::PATCH { "application/strategic-merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path).header("content-type", media_type);
        self.request(request.body(body.to_string().into_bytes()).unwrap()).map(drop)
    }

    pub(super) fn get(&self, path: &str) -> Result<Value, String> {
        let text = self.request(Request::get(path).body(Vec::new()).unwrap())?;
        Ok(serde_json::from_str(&text).unwrap())
    }

    /// Finds a resource, which may have been defined a moment ago.
    fn resource<T>(&self, find: impl Fn(&Resource) -> Option<T>) -> Result<T, String> {
        let known = Arc::clone(&self.resources.lock());
        if let Some(found) = known.iter().find_map(&find) {
            return Ok(found);
        }
        let mut resources = Vec::new();
        for path in ["/api", "/apis"] {
            let request = Request::get(path).header("accept", DISCOVERY).body(Vec::new()).unwrap();
            let groups: Value = serde_json::from_str(&self.request(request)?).unwrap();
            resources.extend(groups["items"].as_array().unwrap().iter().flat_map(Resource::of_group));
        }
        let found = resources.iter().find_map(&find).ok_or("the server has no such kind of objects".to_owned());
        *self.resources.lock() = Arc::new(resources);
        found
    }

    /// Path of all objects of a kind by one of its names, such as `pod`.
    fn collection(&self, kind: &str, namespace: &str) -> Result<String, String> {
        let found = self.resource(|resource| {
            let names = resource.names.iter().chain([&resource.plural]);
            names.into_iter().any(|name| name == kind).then(|| resource.collection(namespace))
        });
        found.map_err(|error| format!("{kind}: {error}"))
    }

    /// Creates the objects of a manifest.
    pub(crate) fn create(&self, manifest: &str, namespace: &str) -> Result<(), String> {
        for text in documents(manifest) {
            let object: Value = serde_yaml_ng::from_str(&text).map_err(|error| format!("{error}:\n{text}"))?;
            let field = |path: &str| object.pointer(path).and_then(Value::as_str);
            let (api_version, kind) = (field("/apiVersion").unwrap(), field("/kind").unwrap());
            let namespace = field("/metadata/namespace").unwrap_or(namespace);
            let collection = self.resource(|resource| {
                (resource.api_version == api_version && resource.kind == kind).then(|| resource.collection(namespace))
            });
            let collection = collection.map_err(|error| format!("{api_version} {kind}: {error}"))?;
            let request = Request::post(format!("{collection}?fieldManager=kubectl-create&fieldValidation=Strict"));
            // The server reads YAML as kubectl does.
            self.request(request.header("content-type", "application/yaml").body(text.into_bytes()).unwrap())?;
        }
        Ok(())
    }

    /// Changes an object (`kind/name`) by a merge patch.
    pub(crate) fn patch(&self, object: &str, patch: &Value, namespace: &str) -> Result<(), String> {
        let (kind, name) = object.split_once('/').unwrap();
        let request = Request::patch(format!("{}/{name}", self.collection(kind, namespace)?));
        let request = request.header("content-type", "application/merge-patch+json");
        self.request(request.body(patch.to_string().into_bytes()).unwrap()).map(drop)
    }

    /// Value of a field of an object (`kind/name`), or of the list of a `kind`, as `kubectl get -o jsonpath` prints it.
    pub(crate) fn field(&self, object: &str, path: &str, namespace: &str) -> Result<String, String> {
        let (kind, name) = object.split_once('/').unwrap_or((object, ""));
        let collection = self.collection(kind, namespace)?;
        let object = self.get(&if name.is_empty() { collection } else { format!("{collection}/{name}") })?;
        Ok(print(&format!("{{{path}}}"), &object))
    }

    /// Waits until a field of an object satisfies a condition, and returns its value, or the last one as an error. The
    /// object may not exist yet, and the server may be away for a while.
    pub(crate) fn wait_for_field(
        &self,
        object: &str,
        path: &str,
        namespace: &str,
        limit: Duration,
        condition: impl Fn(&str) -> bool,
    ) -> Result<String, String> {
        let (kind, name) = object.split_once('/').unwrap();
        let (deadline, template) = (Instant::now() + limit, format!("{{{path}}}"));
        let mut last = String::new();
        while Instant::now() < deadline {
            let watch = |collection: String| self.states(&collection, &format!("metadata.name={name}"), deadline);
            for object in self.collection(kind, namespace).and_then(watch).into_iter().flatten() {
                last = print(&template, &object);
                if condition(&last) {
                    return Ok(last);
                }
            }
            std::thread::sleep(wait::INTERVAL);
        }
        Err(last)
    }

    /// States of the objects with these fields from now on. They end at the deadline, and when the server ends the watch.
    pub(super) fn states(&self, collection: &str, fields: &str, deadline: Instant) -> Result<States, String> {
        let selected = format!("{collection}?fieldSelector={}", fields.replace('=', "%3D"));
        let mut list = self.get(&selected)?;
        let (sender, receiver) = mpsc::channel();
        list["items"].as_array_mut().unwrap().drain(..).for_each(|object| sender.send(object).unwrap());
        let version = list["metadata"]["resourceVersion"].as_str().unwrap();
        let watch = Request::get(format!("{selected}&watch=true&resourceVersion={version}")).body(Vec::new()).unwrap();
        let client = self.client.clone();
        let events = async move {
            let Ok(stream) = client.request_stream(watch).await else { return };
            let mut lines = Box::pin(stream.lines());
            while let Some(Ok(line)) = lines.next().await {
                let mut event: Value = serde_json::from_str(&line).unwrap();
                if event["type"] == "ERROR" || sender.send(event["object"].take()).is_err() {
                    return;
                }
            }
        };
        let watch =
            self.runtime.spawn(async move { tokio::time::timeout_at(deadline.into(), events).await }).abort_handle();
        Ok(States { receiver, watch })
    }
}
