//! Handlers for swarm mode, whose objects an [`Orchestrator`] keeps.

mod logs;
mod membership;
pub(super) mod networks;
mod search;

use std::sync::Arc;

use http::StatusCode;
use serde_json::{Value, json};

use super::registry::credentials;
use super::request::Request;
use super::response::{self, Response};
use super::routes::no_route;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::orchestrator::{EngineVolumes, ImageResolver, Orchestrator, SwarmKind, UP_TO_DATE, Update};
use crate::time::SECOND;
pub(super) use membership::{info, state};

/// Returns the orchestrator of an engine that is in swarm mode.
fn active(engine: &Engine) -> Result<&dyn Orchestrator> {
    Some(available(engine)?).filter(|orchestrator| orchestrator.is_active()).ok_or(Error::NoSwarm)
}

/// Returns the orchestrator of an engine that may enter swarm mode.
fn available(engine: &Engine) -> Result<&dyn Orchestrator> {
    engine.config.orchestrator.as_deref().ok_or_else(|| {
        Error::Unavailable(
            "This node is not a swarm manager, and a worker node cannot become one: use the Docker API of a control-plane node, which `bireme up --docker` serves".to_owned(),
        )
    })
}

pub(super) async fn route(
    engine: &Arc<Engine>,
    collection: &str,
    path: &str,
    mut request: Request,
) -> Result<Response> {
    let kind = match collection {
        "services" => SwarmKind::Service,
        "tasks" => SwarmKind::Task,
        "nodes" => SwarmKind::Node,
        "secrets" => SwarmKind::Secret,
        "configs" => SwarmKind::Config,
        _ => return membership::route(engine, path, request).await,
    };
    let (orchestrator, method) = (active(engine)?, request.head.method.clone());

    match (method.as_str(), path.split_once('/').unwrap_or((path, ""))) {
        ("GET", ("", "")) => {
            let objects = search::list(orchestrator, kind, &request).await?;
            Ok(response::ok(&objects.into_iter().map(|object| present(object, kind, &request)).collect()))
        }
        ("GET", (name, "")) => {
            Ok(response::ok(&present(search::find(orchestrator, kind, name).await?, kind, &request)))
        }
        ("GET", (name, "logs")) if matches!(kind, SwarmKind::Service | SwarmKind::Task) => {
            logs::logs(engine, kind, &search::find(orchestrator, kind, name).await?, &request).await
        }
        ("POST", ("create", "")) => {
            let (images, volumes) = (image_resolver(engine, &request)?, EngineVolumes(Arc::clone(engine)));
            Ok(response::created(&orchestrator.create(kind, request.json().await?, &images, &volumes).await?))
        }
        ("POST", (name, "update")) => update(engine, kind, name, request).await,
        ("DELETE", (name, "")) => {
            orchestrator.remove(kind, search::id(&search::find(orchestrator, kind, name).await?)).await?;
            Ok(response::empty(if kind == SwarmKind::Service { StatusCode::OK } else { StatusCode::NO_CONTENT }))
        }
        _ => Err(no_route()),
    }
}

async fn update(engine: &Arc<Engine>, kind: SwarmKind, name: &str, mut request: Request) -> Result<Response> {
    let version = request.number("version")?;
    let update = Update {
        version: version.ok_or_else(|| Error::invalid("parameter version", "", "the version of the object"))?,
        is_rollback: request.text("rollback") == "previous",
        spec: request.json().await?,
    };

    let (orchestrator, images) = (active(engine)?, image_resolver(engine, &request)?);
    let object = search::find(orchestrator, kind, name).await?;
    let volumes = EngineVolumes(Arc::clone(engine));
    let warnings = orchestrator.update(kind, search::id(&object), update, &images, &volumes).await?;
    Ok(response::ok(&json!({"Warnings": warnings})))
}

fn image_resolver(engine: &Arc<Engine>, request: &Request) -> Result<ImageResolver> {
    Ok(ImageResolver { engine: Arc::clone(engine), credentials: credentials(request)? })
}

/// Removes the parts of a description that the client has not asked for, and adds the defaults that it has.
fn present(mut object: Value, kind: SwarmKind, request: &Request) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|key, _| key != UP_TO_DATE && (key != "ServiceStatus" || request.flag("status")));
    }

    if kind == SwarmKind::Service && request.flag("insertDefaults") {
        for key in ["UpdateConfig", "RollbackConfig"] {
            if object["Spec"][key].is_null() {
                object["Spec"][key] =
                    json!({"Parallelism": 1, "FailureAction": "pause", "Monitor": 5 * SECOND, "Order": "stop-first"});
            }
        }
    }
    object
}
