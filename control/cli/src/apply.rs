//! `apply`: changes objects to what files say. Fields that a file no longer has are removed, and fields that others set
//! stay.

mod three_way;

use std::path::Path;
use std::time::Duration;

use api::json::text;
use api::schema::Schema;
use api_client::{Client, CommandError, Result, SendOnce, json_request};
use futures::future::LocalBoxFuture;
use futures::{FutureExt, TryFutureExt};
use http::Method;
use serde_json::{Value, json};

use crate::arguments::{Apply, DryRun};
use crate::client::{print_warning, summarize};
use crate::resource::{Discovery, ObjectRef, check_name};
use crate::{manifest, output};

/// Annotation with the previous manifest. It is kubectl's, so both commands can be used in turn.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
/// Maximum number of attempts to create an object, and the pause between them.
const ATTEMPTS_MAX: usize = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Runs the command. It tries every object, and prints each result.
///
/// # Errors
/// When an object fails. If several fail, the error holds their number.
pub fn run<'a>(client: &'a Client, apply: &'a Apply) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        if let Some(directory) = &apply.kustomize {
            return Err(needs_kustomize(directory));
        }
        let objects = manifest::read(&manifest::expand(&apply.filename, apply.recursive)?)?;
        if objects.iter().any(|object| text(object, "/apiVersion").starts_with("kustomize.config.k8s.io/")) {
            return Err(needs_kustomize(Path::new("DIR")));
        }
        apply_all(client, objects, apply.dry_run).await
    })
}

fn needs_kustomize(directory: &Path) -> CommandError {
    let directory = directory.display();
    CommandError::Usage(format!("bireme apply does not build kustomizations: run `kubectl apply -k {directory}`"))
}

/// Applies objects.
///
/// # Errors
/// Same as [`run`].
pub fn apply_objects(client: &Client, objects: Vec<Value>) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(apply_all(client, objects, DryRun::None))
}

async fn apply_all(client: &Client, objects: Vec<Value>, dry_run: DryRun) -> Result<()> {
    let discovery = Discovery::load(client).await?;
    let total = objects.len();
    let mut failures = Vec::new();
    for object in objects {
        match apply_object(client, &discovery, object, dry_run).await {
            Ok(line) => output::line(&line)?,
            Err(error) => failures.push(error),
        }
    }
    summarize(failures, total)
}

async fn apply_object(client: &Client, discovery: &Discovery, mut manifest: Value, dry_run: DryRun) -> Result<String> {
    let object = discovery.of_manifest(client, &manifest).await?;
    let name = object.resource.display(&object.name);
    if object.resource.namespaced {
        manifest["metadata"]["namespace"] = json!(object.namespace);
    }
    // A manifest that was exported from a cluster has the annotation too.
    match &mut manifest["metadata"]["annotations"] {
        Value::Object(annotations) => drop(annotations.remove(LAST_APPLIED)),
        absent @ Value::Null => *absent = json!({}),
        _ => return Err(CommandError::Usage(format!("{name}: metadata.annotations must be a map of strings"))),
    }

    let outcome = ObjectApply { client, object: &object, manifest, dry_run }.run().await?;
    Ok(format!("{name} {outcome}{}", dry_run.suffix()))
}

/// Returns the name of an object in a manifest.
///
/// # Errors
/// When it has none, or one that cannot be part of a URL.
pub fn name_of(object: &Value) -> Result<String> {
    let name = object.pointer("/metadata/name").and_then(Value::as_str);
    let name = name.ok_or_else(|| CommandError::Usage("an object has no metadata.name".into()))?;
    check_name(name).map(str::to_owned)
}

/// The application of one manifest.
struct ObjectApply<'a> {
    client: &'a Client,
    object: &'a ObjectRef,
    manifest: Value,
    dry_run: DryRun,
}

impl ObjectApply<'_> {
    /// Creates or patches the object, and returns kubectl's word for the outcome.
    async fn run(&self) -> Result<&'static str> {
        let mut attempts = 0;
        loop {
            match self.client.get(&self.object.path()).await {
                Ok(live) if attempts > 0 && last_applied(&live) == self.manifest => return Ok("created"),
                Ok(live) => return self.patch(&live).or_else(|error| self.clarify(error).map(Err)).await,
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }

            // A request that timed out may still have created the object, so look before sending it again.
            attempts += 1;
            match self.create().await {
                Err(error) if may_exist_after(&error) && attempts < ATTEMPTS_MAX => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                created => return created.map(|()| "created"),
            }
        }
    }

    async fn create(&self) -> Result<()> {
        if self.dry_run == DryRun::Client {
            return Ok(());
        }
        let path = self.object.resource.path(Some(&self.object.namespace), None);
        let mut request = json_request(Method::POST, &self.url(&path), JSON, &self.annotated(&Value::Null))?;
        request.extensions_mut().insert(SendOnce);
        self.client.json_with_warnings(request, print_warning).await.map(drop)
    }

    async fn patch(&self, live: &Value) -> Result<&'static str> {
        let resource = &self.object.resource;
        let ty = Schema::find_kind(&resource.group, &resource.version, &resource.kind);
        let patch = three_way::patch(&last_applied(live), &self.annotated(live), live, ty);
        if patch.is_empty() {
            return Ok("unchanged");
        }
        if self.dry_run == DryRun::Client {
            return Ok("configured");
        }

        let content_type = if ty.is_some() { STRATEGIC } else { MERGE };
        let request = json_request(Method::PATCH, &self.url(&self.object.path()), content_type, &Value::Object(patch))?;
        let patched = self.client.json_with_warnings(request, print_warning).await?;
        // A patch changes nothing if it only removes defaults, which the server sets again.
        Ok(if patched == *live { "unchanged" } else { "configured" })
    }

    /// Returns the manifest with a copy of itself in the annotation. An equal copy in `live` keeps its formatting.
    fn annotated(&self, live: &Value) -> Value {
        let mut object = self.manifest.clone();
        object["metadata"]["annotations"][LAST_APPLIED] = if last_applied(live) == self.manifest {
            live["metadata"]["annotations"][LAST_APPLIED].clone()
        } else {
            json!(format!("{}\n", self.manifest))
        };
        object
    }

    fn url(&self, path: &str) -> String {
        let dry_run = if self.dry_run == DryRun::Server { "&dryRun=All" } else { "" };
        format!("{path}?fieldManager=bireme&fieldValidation=Strict{dry_run}")
    }

    /// Replaces the error for a malformed patch, which quotes all of it, with that of a creation, which names the field.
    async fn clarify(&self, error: CommandError) -> CommandError {
        if !matches!(&error, CommandError::Server { message, .. } if message.contains("patch: Invalid value: ")) {
            return error;
        }
        let rehearsal = ObjectApply { manifest: self.manifest.clone(), dry_run: DryRun::Server, ..*self };
        match rehearsal.create().await {
            Err(CommandError::Server { reason, message, code: code @ 400 }) => {
                let name = self.object.resource.display(&self.object.name);
                CommandError::Server { reason, message: format!("{name} is invalid: {message}"), code }
            }
            _ => error,
        }
    }
}

/// Returns the previous manifest of an object, or null.
fn last_applied(live: &Value) -> Value {
    let annotation = live["metadata"]["annotations"][LAST_APPLIED].as_str();
    annotation.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Whether the object may exist although the request to create it failed.
fn may_exist_after(error: &CommandError) -> bool {
    matches!(error, CommandError::Server { reason, code, .. } if reason == "AlreadyExists" || [503, 504].contains(code))
}

#[cfg(test)]
mod tests;
