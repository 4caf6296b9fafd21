//! Entering and leaving swarm mode. Swarm's own administration is refused, because the cluster has its own.

use http::StatusCode;
use serde_json::{Value, json};
use std_ext::error_chain;

use super::{active, available};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::server::request::Request;
use crate::server::response::{self, Response};
use crate::server::routes::no_route;

/// Settings of `docker swarm init` that configure what the cluster configures itself, with their flags.
const REFUSED_SETTINGS: [(&str, &str); 11] = [
    ("/ForceNewCluster", "--force-new-cluster"),
    ("/AutoLockManagers", "--autolock"),
    ("/DefaultAddrPool", "--default-addr-pool"),
    ("/DataPathAddr", "--data-path-addr"),
    ("/DataPathPort", "--data-path-port"),
    ("/Spec/EncryptionConfig", "--autolock"),
    ("/Spec/Raft", "Raft settings (--max-snapshots, --snapshot-interval)"),
    ("/Spec/CAConfig", "CA settings (--cert-expiry, --external-ca)"),
    ("/Spec/Dispatcher", "--dispatcher-heartbeat"),
    ("/Spec/Orchestration", "--task-history-limit"),
    ("/Spec/TaskDefaults", "a default log driver"),
];
/// The text that clients print in place of a join token.
const NO_TOKEN: &str = "not-supported-see-bireme-token";

pub(super) async fn route(engine: &Engine, path: &str, mut request: Request) -> Result<Response> {
    let refused = |feature: &str| Err(Error::NotImplemented(feature.to_owned()));
    match (request.head.method.clone().as_str(), path) {
        ("GET", "") => {
            let mut cluster = active(engine)?.info().await?["Cluster"].take();
            cluster["JoinTokens"] = json!({"Worker": NO_TOKEN, "Manager": NO_TOKEN});
            Ok(response::ok(&cluster))
        }
        ("POST", "init") => {
            check_settings(&request.json().await?)?;
            Ok(response::ok(&available(engine)?.init().await?.into()))
        }
        ("POST", "leave") => {
            active(engine)?.leave(request.flag("force")).await.map(|()| response::empty(StatusCode::OK))
        }
        (_, "join") => refused("docker swarm join: add a machine with `bireme token` and `bireme node --join`"),
        (_, "update") => refused("docker swarm update: the cluster has its own Raft settings, CAs and join tokens"),
        (_, "unlock" | "unlockkey") => refused("unlock keys: use encryption at rest"),
        _ => Err(no_route()),
    }
}

fn check_settings(body: &Value) -> Result<()> {
    if body["Availability"].as_str().is_some_and(|availability| !matches!(availability, "" | "active")) {
        return Err(Error::unsupported("--availability for docker swarm init: use docker node update"));
    }
    let refused = REFUSED_SETTINGS.iter().find(|(pointer, _)| body.pointer(pointer).is_some_and(is_set));
    refused.map_or(Ok(()), |(_, flag)| Err(Error::unsupported(format!("{flag} for docker swarm init"))))
}

/// Whether a value contains anything but the zero values that clients send for unused settings.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().any(is_set),
        Value::Array(items) => !items.is_empty(),
        other => ![json!(null), json!(false), json!(0), json!("")].contains(other),
    }
}

/// Returns the header `Swarm` of a ping.
pub(in crate::server) fn state(engine: &Engine) -> &'static str {
    if active(engine).is_ok() { "active/manager" } else { "inactive" }
}

/// Returns the section `Swarm` of `docker info`, which succeeds even if the cluster does not answer.
pub(in crate::server) async fn info(engine: &Engine) -> Value {
    let Ok(orchestrator) = active(engine) else {
        return json!({"LocalNodeState": "inactive", "NodeID": "", "ControlAvailable": false});
    };
    orchestrator.info().await.unwrap_or_else(|error| {
        json!({"LocalNodeState": "error", "NodeID": "", "ControlAvailable": false, "Error": error_chain(&error)})
    })
}
