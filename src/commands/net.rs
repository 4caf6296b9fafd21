//! `net`: explains connections between pods and Services.

use std::process::ExitCode;

use cli::arguments::{Net, NetCommand, NetworkKind, NetworkObject, TraceConnection};
use cli::{Client, CommandError, output, workload};
use network::contract::Protocol;
use serde_json::{Value, json};
use service_proxy::{TraceCheck, TracePort, TraceState, TraceTarget, TracedKind, TracedObjects, trace};

use crate::roles::node_config::CLUSTER_DOMAIN;

const TITLES: [&str; 3] = ["CHECK", "STATE", "FOUND"];
/// Exit code for a connection that nothing blocks, but that leads to a port that looks wrong.
const DOUBTFUL: u8 = 3;
/// Namespace in which policies expect the DNS server.
const DNS_NAMESPACE: &str = "kube-system";
/// Names of the kinds that can stand for one of their pods.
const WORKLOADS: &str = "deploy deployment deployments sts statefulset statefulsets ds daemonset daemonsets rs replicaset \
    replicasets job jobs";

/// Runs the command. The exit code of `trace` says whether something blocks the connection.
pub(crate) async fn run(client: &Client, net: &Net) -> Result<ExitCode, CommandError> {
    let NetCommand::Trace(options) = &net.command;
    let port = options.port.as_deref().map(parse_port).transpose()?;
    let checks = trace(&read_objects(client, options).await?, port.as_ref());
    let worst = checks.iter().map(|check| check.state).max().unwrap_or(TraceState::Unchecked);
    let (succeeds, code) = match worst {
        TraceState::Passes | TraceState::Unchecked => (Some(true), ExitCode::SUCCESS),
        TraceState::Doubtful => (None, ExitCode::from(DOUBTFUL)),
        TraceState::FailsPartly | TraceState::Fails => (Some(false), ExitCode::FAILURE),
    };

    match options.output {
        Some(_) => output::json(&json(&checks, succeeds))?,
        None => print(&checks, worst)?,
    }
    Ok(code)
}

fn state(check: &TraceCheck) -> &'static str {
    match check.state {
        TraceState::Passes => "ok",
        TraceState::Unchecked => "unchecked",
        TraceState::Doubtful => "doubtful",
        TraceState::FailsPartly | TraceState::Fails => "fails",
    }
}

fn print(checks: &[TraceCheck], worst: TraceState) -> std::io::Result<()> {
    let row = |check: &TraceCheck| vec![check.name.to_owned(), state(check).to_owned(), check.found.clone()];
    let rows: Vec<_> = std::iter::once(TITLES.map(str::to_owned).to_vec()).chain(checks.iter().map(row)).collect();
    output::table(&rows).iter().try_for_each(|line| output::line(line))?;

    let only_name_fails = checks.iter().all(|check| check.state < TraceState::FailsPartly || check.name == "name");
    output::line("")?;
    output::line(match worst {
        TraceState::Passes | TraceState::Unchecked => {
            "No check found an obstacle. No packet was sent, and firewalls and Wasm grants were not checked."
        }
        TraceState::Doubtful => "No check found an obstacle, but the port looks wrong. No packet was sent.",
        TraceState::FailsPartly => "The connection fails for some of the endpoints.",
        TraceState::Fails if only_name_fails => "The connection fails if it uses the name, which cannot be resolved.",
        TraceState::Fails => "The connection fails.",
    })
}

fn json(checks: &[TraceCheck], succeeds: Option<bool>) -> Value {
    let checks = checks.iter().map(|check| json!({"name": check.name, "state": state(check), "found": check.found}));
    json!({"succeeds": succeeds, "checks": checks.collect::<Vec<_>>()})
}

/// Parses `PORT[/PROTOCOL]`.
fn parse_port(text: &str) -> Result<TracePort, CommandError> {
    let (port, protocol) = text.split_once('/').map_or((text, None), |(port, protocol)| (port, Some(protocol)));
    let protocol = match protocol.map(str::to_ascii_lowercase).as_deref() {
        None => None,
        Some("tcp") => Some(Protocol::Tcp),
        Some("udp") => Some(Protocol::Udp),
        Some("sctp") => Some(Protocol::Sctp),
        Some(_) => return Err(CommandError::Usage(format!("port {text}: the protocol must be tcp, udp or sctp"))),
    };
    Ok(TracePort { port: port.to_owned(), protocol })
}

async fn get<T: TracedKind>(client: &Client, path: &str) -> Result<T, CommandError> {
    parse_object(&client.get(path).await?, path)
}

async fn list<T: TracedKind>(client: &Client, path: &str) -> Result<Vec<T>, CommandError> {
    let list = client.get(path).await?;
    api::json::items(&list, "/items").iter().map(|item| parse_object(item, path)).collect()
}

fn parse_object<T: TracedKind>(object: &Value, path: &str) -> Result<T, CommandError> {
    T::from_json(&object.to_string())
        .map_err(|error| CommandError::Unreachable(format!("cannot parse {path}: {error}")))
}

/// An object that the user may be forbidden to read.
fn if_allowed<T>(result: Result<T, CommandError>) -> Result<Option<T>, CommandError> {
    match result {
        Err(CommandError::Server { code: 403, .. }) => Ok(None),
        other => other.map(Some),
    }
}

async fn read_objects(client: &Client, options: &TraceConnection) -> Result<TracedObjects, CommandError> {
    let (from, to) = (&resolve_workload(client, &options.from).await?, &resolve_workload(client, &options.to).await?);
    if from.kind == Some(NetworkKind::Service) {
        return Err(CommandError::Usage("the source must be a pod: pass pod/NAME as the first argument".to_owned()));
    }
    let namespace = |object: &NetworkObject| object.namespace.clone().unwrap_or_else(|| client.namespace.clone());
    let (own, mut other, mut name) = (namespace(from), namespace(to), to.name.clone());
    let pod = get(client, &format!("/api/v1/namespaces/{own}/pods/{}", from.name)).await?;
    let mut target = read_target(client, to, &other).await?;
    let mut aliases = Vec::new();
    while let Some(next) = target.aliased_service(CLUSTER_DOMAIN).filter(|_| aliases.len() < TracedObjects::ALIASES_MAX)
    {
        let service = match get(client, &format!("/api/v1/namespaces/{}/services/{}", next.0, next.1)).await {
            Err(error) if error.is_not_found() => break,
            service => TraceTarget::Service(Box::new(service?)),
        };
        if let TraceTarget::Service(alias) = std::mem::replace(&mut target, service) {
            aliases.push(*alias);
        }
        (other, name) = next;
    }
    let (mut slices, mut pods) = (Vec::new(), Vec::new());
    if let TraceTarget::Service(_) = &target {
        let selector = format!("labelSelector=kubernetes.io%2Fservice-name%3D{name}");
        slices =
            list(client, &format!("/apis/discovery.k8s.io/v1/namespaces/{other}/endpointslices?{selector}")).await?;
        pods = list(client, &format!("/api/v1/namespaces/{other}/pods")).await?;
    }
    let nodes = if_allowed(list(client, "/api/v1/nodes").await)?.unwrap_or_default();
    let mut names = vec![own, other];
    names.dedup();
    let (mut namespaces, mut policies) = (Vec::new(), Vec::new());
    for name in &names {
        policies.extend(list(client, &format!("/apis/networking.k8s.io/v1/namespaces/{name}/networkpolicies")).await?);
    }
    for name in names.iter().map(String::as_str).chain([DNS_NAMESPACE]) {
        namespaces.extend(if_allowed(get(client, &format!("/api/v1/namespaces/{name}")).await)?);
    }
    let domain = CLUSTER_DOMAIN.to_owned();
    Ok(TracedObjects { client: pod, aliases, target, slices, pods, nodes, namespaces, policies, domain })
}

/// Replaces a workload, such as `deploy/web`, with one of its pods.
async fn resolve_workload(client: &Client, object: &NetworkObject) -> Result<NetworkObject, CommandError> {
    let is_workload =
        |prefix: &&String| object.kind.is_none() && WORKLOADS.split_whitespace().any(|kind| kind == *prefix);
    let Some(prefix) = object.namespace.as_ref().filter(is_workload) else { return Ok(object.clone()) };
    match workload::one_pod(client, &format!("{prefix}/{}", object.name)).await {
        Ok(pod) => {
            let name = api::json::text(&pod, "/metadata/name").to_owned();
            Ok(NetworkObject { kind: Some(NetworkKind::Pod), namespace: None, name })
        }
        // `jobs/web` can also mean the pod `web` in the namespace `jobs`.
        Err(error) => client.get(&format!("/api/v1/namespaces/{prefix}")).await.map(|_| object.clone()).or(Err(error)),
    }
}

/// Reads the object to which the connection goes. Without a kind, it is a Service if there is one of the name.
async fn read_target(client: &Client, to: &NetworkObject, namespace: &str) -> Result<TraceTarget, CommandError> {
    let path = |plural: &str| format!("/api/v1/namespaces/{namespace}/{plural}/{}", to.name);
    if to.kind != Some(NetworkKind::Pod) {
        match get(client, &path("services")).await {
            Err(error) if to.kind.is_none() && error.is_not_found() => {}
            service => return service.map(|service| TraceTarget::Service(Box::new(service))),
        }
    }
    get(client, &path("pods")).await.map(|pod| TraceTarget::Pod(Box::new(pod)))
}
