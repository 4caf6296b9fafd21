//! Benchmark of many HTTPRoutes and BackendTLSPolicies on one Gateway: the CPU time and memory until all have a status.
//!
//! `cargo xtask bench routes` needs root. The cost per object should not grow with their number.

use std::time::{Duration, Instant};

use anyhow::Context;
use api::gateway::GROUP;
use kube::Client;
use serde_json::{Value, json};

use crate::common::cluster_dir::ClusterDir;
use crate::common::table::{Table, load_average, progress};
use crate::common::{cpu_time, memory};
use crate::support::unused_port::unused_port;

/// Numbers of routes.
const SIZES: [usize; 3] = [500, 1000, 2000];
/// Routes for each Service. Every Service has a policy.
const ROUTES_PER_SERVICE: usize = 4;
/// Maximum time until all objects have a status.
const LIMIT: Duration = Duration::from_secs(600);
/// Time between two checks of the status.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(arguments.is_empty(), "unknown arguments {arguments:?}: this benchmark has no options");
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let before = load_average()?;

    let mut table = Table::default();
    let outcome = SIZES.into_iter().try_for_each(|routes| tasks.block_on(measure(routes, &mut table)));
    table.show(&before)?;
    outcome
}

async fn measure(routes: usize, table: &mut Table) -> anyhow::Result<()> {
    progress(&format!("{routes} routes"));
    let directory = ClusterDir::new()?;
    let cluster = directory.up().await?;
    let client = &cluster.client;
    create_gateway(client).await?;
    let processes = [memory::child(cluster.id(), "server-role")?, memory::child(cluster.id(), "node-role")?];
    let [server, node] = processes.map(cpu_time::of_process);

    // The objects are created one by one, as `kubectl apply` does.
    let started = Instant::now();
    for nth in 0..routes {
        let service = format!("web-{}", nth / ROUTES_PER_SERVICE);
        if nth % ROUTES_PER_SERVICE == 0 {
            let spec = json!({"clusterIP": "None", "ports": [{"port": 80}]});
            create(client, "/api/v1/namespaces/default/services", ("v1", "Service"), &service, spec).await?;
            let validation = json!({"hostname": service, "wellKnownCACertificates": "System"});
            let spec = json!({"targetRefs": [{"kind": "Service", "name": service}], "validation": validation});
            create_custom(client, "backendtlspolicies", "BackendTLSPolicy", &service, spec).await?;
        }
        let rule = json!({"backendRefs": [{"name": service, "port": 80}]});
        let spec = json!({"parentRefs": [{"name": "g"}], "hostnames": [format!("r{nth}.test")], "rules": [rule]});
        create_custom(client, "httproutes", "HTTPRoute", &format!("r{nth:05}"), spec).await?;
    }
    wait_for(client, &format!("{}/r{:05}", path("httproutes"), routes - 1), "/status/parents/0").await?;

    let label = |what: &str| format!("{routes} routes, {} policies: {what}", routes / ROUTES_PER_SERVICE);
    table.times(&label("created and accepted"), &[started.elapsed()], "");
    for ((name, process), before) in ["server", "node"].into_iter().zip(processes).zip([server?, node?]) {
        let used = cpu_time::of_process(process)? - before;
        table.cost(&label(&format!("CPU time of the {name} per route")), routes, used / u32::try_from(routes)?, "");
        table.size(&label(&format!("memory of the {name}")), memory::pss(process)? * 1024, "");
    }
    Ok(())
}

/// Installs CRDs without schemas, and creates a Gateway.
async fn create_gateway(client: &Client) -> anyhow::Result<()> {
    wait_for(client, "/api/v1/nodes/node", "/status").await?;
    for (plural, kind) in [
        ("gatewayclasses", "GatewayClass"),
        ("gateways", "Gateway"),
        ("httproutes", "HTTPRoute"),
        ("backendtlspolicies", "BackendTLSPolicy"),
    ] {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
        let scope = if kind == "GatewayClass" { "Cluster" } else { "Namespaced" };
        let spec =
            json!({"group": GROUP, "scope": scope, "names": {"plural": plural, "kind": kind}, "versions": [version]});
        let (path, name) = ("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", format!("{plural}.{GROUP}"));
        create(client, path, ("apiextensions.k8s.io/v1", "CustomResourceDefinition"), &name, spec).await?;
        wait_for(client, &format!("/apis/{GROUP}/v1/{plural}"), "/items").await?;
    }

    let listener = json!({"name": "http", "port": unused_port(), "protocol": "HTTP"});
    create_custom(client, "gateways", "Gateway", "g", json!({"gatewayClassName": "bireme", "listeners": [listener]}))
        .await?;
    wait_for(client, &format!("{}/g", path("gateways")), "/status/addresses/0").await
}

fn path(plural: &str) -> String {
    format!("/apis/{GROUP}/v1/namespaces/default/{plural}")
}

async fn create_custom(client: &Client, plural: &str, kind: &str, name: &str, spec: Value) -> anyhow::Result<()> {
    create(client, &path(plural), (&format!("{GROUP}/v1"), kind), name, spec).await
}

async fn create(
    client: &Client,
    path: &str,
    (version, kind): (&str, &str),
    name: &str,
    spec: Value,
) -> anyhow::Result<()> {
    let mut object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}});
    object["spec"] = spec;
    if kind == "CustomResourceDefinition" {
        object["metadata"]["annotations"]["api-approved.kubernetes.io"] = "unapproved, for a benchmark".into();
    }

    let request = http::Request::post(path).header("content-type", "application/json");
    let created = client.request_text(request.body(serde_json::to_vec(&object)?)?).await;
    created.map(drop).with_context(|| format!("cannot create {kind} {name}"))
}

/// Waits until the object at a path has a field.
async fn wait_for(client: &Client, path: &str, field: &str) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let object = client.request::<Value>(http::Request::get(path).body(Vec::new())?).await;
        if object.is_ok_and(|object| object.pointer(field).is_some()) {
            return Ok(());
        }
        anyhow::ensure!(started.elapsed() < LIMIT, "{path} has no {field} after {LIMIT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
