//! Handlers for volumes.

use std::sync::Arc;

use serde_json::{Value, json};

use super::request::Request;
use super::response::{self, Response};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::time;
use crate::volumes::VolumeRecord;

/// The version of the API since which a prune keeps named volumes.
const KEEPS_NAMED_SINCE: u32 = 42;

pub(super) fn list(engine: &Engine, request: &Request) -> Result<Response> {
    let filters = request.filters(&["dangling", "driver", "label", "label!", "name"])?;
    let (names, dangling) = (filters.patterns("name")?, filters.flag("dangling")?);

    let mut volumes = engine.volumes();
    volumes.retain(|volume| {
        names.matches(&volume.spec.name)
            && filters.allows("driver", "local")
            && filters.allows_labels(&volume.spec.labels)
            && dangling.is_none_or(|dangling| {
                dangling == (!volume.is_shared && engine.volume_users(&volume.spec.name).is_empty())
            })
    });
    let volumes: Vec<Value> = volumes.iter().map(|volume| describe(engine, volume)).collect();
    Ok(response::ok(&json!({"Volumes": volumes, "Warnings": engine.warnings})))
}

pub(super) fn describe(engine: &Engine, volume: &VolumeRecord) -> Value {
    json!({
        "Name": volume.spec.name,
        "Driver": "local",
        "Scope": "local",
        "CreatedAt": time::format(volume.created),
        "Mountpoint": engine.volume_source(volume).to_string_lossy(),
        "Labels": volume.spec.labels,
        "Options": volume.spec.driver_opts,
    })
}

pub(super) async fn create(engine: &Arc<Engine>, mut request: Request) -> Result<Response> {
    let volume = engine.create_volume(request.decode().await?).await?;
    Ok(response::created(&describe(engine, &volume)))
}

pub(super) async fn remove(engine: &Arc<Engine>, name: &str, request: &Request) -> Result<Response> {
    match engine.remove_volume(name).await {
        Err(Error::NotFound(_)) if request.flag("force") => Ok(response::no_content()),
        result => result.map(|()| response::no_content()),
    }
}

pub(super) async fn prune(engine: &Arc<Engine>, request: &Request) -> Result<Response> {
    let filters = request.filters(&["all", "label", "label!"])?;
    let all = filters.flag("all")?.unwrap_or(request.api_minor < KEEPS_NAMED_SINCE);
    let (names, bytes) = engine.prune_volumes(&filters, all).await?;
    Ok(response::ok(&json!({"VolumesDeleted": names, "SpaceReclaimed": bytes})))
}
