//! Custom resources beside ConfigMaps of the same size, and a thousand definitions.

use std::time::{Duration, Instant};

use anyhow::Context;
use http::Method;
use serde_json::json;

use super::workload::{CLIENTS, Workload};
use crate::common::load::{drive, send};
use crate::common::memory;
use crate::common::objects::CONFIG_MAPS;
use crate::common::table::{Table, progress};
use crate::common::target::{Target, request};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const JSON: &str = "application/json";
/// Fields of a schema, each with a description: together as large as those of common operators.
const FIELDS: usize = 60;
/// Longest wait until a definition is served.
const LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time until the server is idle and its memory is read.
const REST: Duration = Duration::from_secs(3);

/// Creates and lists custom resources, then defines many more. `process` is the server, whose memory is measured. Labels of
/// other servers than Bireme begin with a `prefix`.
pub(crate) async fn measure(
    workload: Workload,
    target: &Target,
    process: u32,
    prefix: &str,
    table: &mut Table,
) -> anyhow::Result<()> {
    let mut connection = target.connect_http1().await?;
    let definition = |number: usize| request(Method::POST, DEFINITIONS, JSON, definition(number));
    send(&mut connection, definition(0)?).await?;
    wait_until_served(target, 0).await?;
    let path = collection(0);
    let kinds = [("ConfigMap", CONFIG_MAPS.to_owned()), ("custom resource", path.clone())];
    // Right after each other, because a creation takes longer the more objects there are.
    for clients in CLIENTS {
        for (kind, path) in kinds.clone() {
            progress(&format!("{prefix}creating: {kind}, {clients} clients"));
            let object = if kind == "ConfigMap" { config_map } else { custom_resource };
            let make = move |at| request(Method::POST, &path, JSON, object(&format!("one-{clients}-{at:06}")));
            let outcome = drive(target, clients, workload.writes, make).await?;
            let is_compared = clients == 64 && prefix.is_empty() && kind != "ConfigMap";
            let label = format!("{prefix}create {kind} of 1 kB, {clients} clients");
            table.rates(&label, &outcome.times, outcome.took, if is_compared { "0.9 x ConfigMaps" } else { "" });
        }
    }
    for (name, path) in [("ConfigMaps", CONFIG_MAPS.to_owned()), ("custom resources", path)] {
        progress(&format!("{prefix}listing {name}"));
        let make = move |_| request(Method::GET, &format!("{path}?resourceVersion=0&limit=1000"), JSON, String::new());
        let outcome = drive(target, 4, workload.lists * 5, make).await?;
        table.rates(&format!("{prefix}list of 1,000 {name}, 4 clients"), &outcome.times, outcome.took, "");
    }
    tokio::time::sleep(REST).await;
    let before = memory::pss(process)?;
    progress(&format!("{prefix}defining {} kinds", workload.definitions));
    let started = Instant::now();
    for number in 1..=workload.definitions {
        send(&mut connection, definition(number)?).await?;
    }
    wait_until_served(target, workload.definitions).await?;
    let label = format!("{prefix}define {} kinds, one after another, until the last is served", workload.definitions);
    table.times(&label, &[started.elapsed()], "");
    // A client reads this before its first command.
    let discovery = request(Method::GET, "/apis", JSON, String::new())?;
    send(&mut connection, discovery).await?;
    tokio::time::sleep(REST).await;
    let grown = memory::pss(process)?.saturating_sub(before) * 1024;
    table.size(&format!("{prefix}growth of the server's memory by these kinds"), grown, "half of kube-apiserver");
    Ok(())
}

async fn wait_until_served(target: &Target, number: usize) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let mut connection = target.connect_http1().await?;
        let list = request(Method::GET, &collection(number), JSON, String::new())?;
        match send(&mut connection, list).await {
            Ok(_) => return Ok(()),
            Err(error) if started.elapsed() > LIMIT => {
                return Err(error).with_context(|| format!("definition {number} is not served within {LIMIT:?}"));
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

fn collection(number: usize) -> String {
    format!("/apis/bench{}.example.com/v1/namespaces/default/things{number}", number % 50)
}

fn definition(number: usize) -> String {
    let field = |field: usize| {
        let description =
            format!("Field {field} has a description that is as long as those that people write. ").repeat(2);
        (format!("field{field}"), json!({"type": "string", "maxLength": 2000, "description": description}))
    };
    let properties: serde_json::Map<_, _> = (0..FIELDS).map(field).collect();
    let spec = json!({"type": "object", "properties": properties});
    let schema = json!({"type": "object", "properties": {"spec": spec, "status": {"type": "object",
        "x-kubernetes-preserve-unknown-fields": true}}});
    let group = format!("bench{}.example.com", number % 50);
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("things{number}.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced",
            "names": {"plural": format!("things{number}"), "singular": format!("thing{number}"),
                "kind": format!("Thing{number}"), "listKind": format!("Thing{number}List")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema},
                "subresources": {"status": {}}}],
        },
    })
    .to_string()
}

fn config_map(name: &str) -> String {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"field0": "x".repeat(1000)}})
        .to_string()
}

/// A custom resource as large as the ConfigMap.
fn custom_resource(name: &str) -> String {
    json!({"apiVersion": "bench0.example.com/v1", "kind": "Thing0", "metadata": {"name": name},
        "spec": {"field0": "x".repeat(1000)}})
    .to_string()
}
