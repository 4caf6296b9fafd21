//! `delete`: deletes objects by name, by selector or by file, and waits until they are gone.

use std::time::Duration;

use api::json::{items, text};
use api_client::{Client, CommandError, Result, json_request};
use futures::future::LocalBoxFuture;
use http::Method;
use serde_json::{Value, json};

use crate::arguments::{Cascade, Delete, DryRun};
use crate::client::{print_warning, summarize};
use crate::resource::{Discovery, ObjectRef, Resource, targets};
use crate::{manifest, output};

const JSON: &str = "application/json";
/// Interval at which the command checks whether an object is gone.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the command. It tries every object, and prints each result.
///
/// # Errors
/// When an object does not exist (unless that is permitted) or the server refuses.
pub fn run<'a>(client: &'a Client, delete: &'a Delete) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let objects = find_objects(client, delete).await?;
        if objects.is_empty() {
            return Ok(output::line("No resources found")?);
        }
        // A selected object may disappear by itself before it is deleted.
        let ignores_missing = delete.ignore_not_found || is_selection(delete);

        let (mut deleted, mut failures) = (Vec::new(), Vec::new());
        for object in &objects {
            match send(client, delete, object).await {
                Ok(response) => {
                    let (resource, force) = (resource_name(&object.resource), if delete.force { "force " } else { "" });
                    output::line(&format!("{resource} \"{}\" {force}deleted{}", object.name, delete.dry_run.suffix()))?;
                    let uid = response.pointer("/details/uid").or_else(|| response.pointer("/metadata/uid"));
                    deleted.push((object.path(), uid.cloned()));
                }
                Err(error) if error.is_not_found() && ignores_missing => {}
                Err(error) => failures.push(error),
            }
        }

        if delete.wait && !delete.no_wait && delete.dry_run == DryRun::None {
            let limit = delete.timeout.filter(|seconds| *seconds > 0).map_or(Duration::MAX, Duration::from_secs);
            let timed_out = |_| CommandError::Usage("timed out waiting for the objects to be deleted".into());
            tokio::time::timeout(limit, wait_until_gone(client, &deleted)).await.map_err(timed_out)??;
        }
        summarize(failures, objects.len())
    })
}

/// Whether the command selects objects instead of naming them.
fn is_selection(delete: &Delete) -> bool {
    delete.all || delete.selection.has_selector()
}

async fn find_objects(client: &Client, delete: &Delete) -> Result<Vec<ObjectRef>> {
    let discovery = Discovery::load(client).await?;
    let mut objects = Vec::new();
    let Some(resource) = &delete.resource else {
        for manifest in manifest::read(&manifest::expand(&delete.filename, delete.recursive)?)? {
            objects.push(discovery.of_manifest(client, &manifest).await?);
        }
        return Ok(objects);
    };

    for (resource, name) in targets(&discovery, resource, &delete.names)? {
        let object = |namespace: &str, name: &str| ObjectRef {
            resource: resource.clone(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        match name {
            Some(name) => {
                delete.selection.check_unused()?;
                objects.push(object(&client.namespace, &name));
            }
            None if is_selection(delete) => {
                let list = client.get(&delete.selection.url(resource, &client.namespace)).await?;
                let listed = items(&list, "/items").iter();
                objects
                    .extend(listed.map(|item| object(text(item, "/metadata/namespace"), text(item, "/metadata/name"))));
            }
            None => return Err(CommandError::Usage("resource(s) were provided, but no name was specified".into())),
        }
    }
    Ok(objects)
}

/// Sends the request for one object, and returns the response.
async fn send(client: &Client, delete: &Delete, object: &ObjectRef) -> Result<Value> {
    let propagation = match delete.cascade {
        Cascade::Background => "Background",
        Cascade::Foreground => "Foreground",
        Cascade::Orphan => "Orphan",
    };
    let mut options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": propagation});
    if let Some(seconds) = delete.grace_period.or(delete.now.then_some(1)).or(delete.force.then_some(0)) {
        options["gracePeriodSeconds"] = json!(seconds);
    }
    match delete.dry_run {
        DryRun::None => {}
        DryRun::Client => return client.get(&object.path()).await,
        DryRun::Server => options["dryRun"] = json!(["All"]),
    }
    client.json_with_warnings(json_request(Method::DELETE, &object.path(), JSON, &options)?, print_warning).await
}

fn resource_name(resource: &Resource) -> String {
    if resource.group.is_empty() {
        resource.singular.clone()
    } else {
        format!("{}.{}", resource.singular, resource.group)
    }
}

/// Waits until each object, given as path and UID, is gone or another one has its name.
async fn wait_until_gone(client: &Client, objects: &[(String, Option<Value>)]) -> Result<()> {
    for (path, uid) in objects {
        loop {
            match client.get(path).await {
                Ok(live) if live.pointer("/metadata/uid") == uid.as_ref() => tokio::time::sleep(POLL_INTERVAL).await,
                Err(error) if !error.is_not_found() => return Err(error),
                _ => break,
            }
        }
    }
    Ok(())
}
