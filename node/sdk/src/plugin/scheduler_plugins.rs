//! Scheduler plugins of the cluster, which `why` and `plugin replay` run on this machine.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use api::json::{integer, items, text};
use api::plugins::{GROUP, PLURAL, SchedulingPlugin};
use api_client::empty_request;
use cli::{Client, CommandError};
use http::Method;
use plugins::LocalPlugin;
use processes::OWN_BINARY;
use registry_client::{Digest, Reference};
use serde_json::Value;

use crate::wasm::pull;

/// Longest time to pull a plugin, whose registry may be out of reach for this machine.
const PULL_MAX: Duration = Duration::from_secs(20);

/// Loads the scheduler plugins of the cluster, in their order. `dir` keeps their artifacts. Those that cannot be loaded
/// are named on standard error.
pub(crate) async fn load(client: &Client, dir: &Path) -> Arc<[Arc<dyn SchedulingPlugin>]> {
    let without = |what: &str, why: &str| cli::output::note(&format!("continuing without {what}: {why}"));
    let mut objects = match list(client).await {
        Ok(list) => items(&list, "/items").to_vec(),
        Err(error) => {
            without("plugins", &error.to_string());
            Vec::new()
        }
    };
    objects.retain(|object| object["spec"]["scheduling"].is_object());
    objects.sort_by_key(|object| integer(object, "/spec/order"));
    let mut loaded = Vec::new();
    for object in &objects {
        match load_one(object, dir).await {
            Ok(plugin) => loaded.push(plugin),
            Err(error) => without(&format!("the plugin {}", text(object, "/metadata/name")), &format!("{error:#}")),
        }
    }
    loaded.into()
}

async fn list(client: &Client) -> Result<Value, CommandError> {
    client.json(empty_request(Method::GET, &format!("/apis/{GROUP}/v1/{PLURAL}"), "application/json")?).await
}

/// Loads the version that the cluster runs.
async fn load_one(object: &Value, dir: &Path) -> anyhow::Result<Arc<dyn SchedulingPlugin>> {
    let digest: Digest = text(object, "/status/digest").parse().context("the cluster has not loaded it")?;
    // The present specification may name a version that the cluster could not load.
    let spec = object.pointer("/status/versions/0/spec").unwrap_or(&object["spec"]);
    let object = &serde_json::json!({"metadata": object["metadata"], "spec": spec});
    let reference: Reference = text(object, "/spec/artifact").parse()?;
    let pulled = tokio::time::timeout(PULL_MAX, pull(&reference.pinned(&digest), dir)).await;
    let component = pulled.with_context(|| format!("the pull timed out after {PULL_MAX:?}"))??;
    let code = Arc::new(::wasm::plugins::CachingCompiler::new(Path::new(OWN_BINARY), &dir.join("compiled")));
    let plugin =
        LocalPlugin::load_object(Path::new(OWN_BINARY), code, &component, object).await.map_err(anyhow::Error::msg)?;
    plugin.scheduling().map_err(anyhow::Error::msg)
}
