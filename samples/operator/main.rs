//! An operator in Rust, made with kube: it keeps a roster for each `Fleet`, a custom resource.
//!
//! It shows what most operators do: it runs as a pod with an account of its own, elects a leader, watches its custom
//! resources and what they own, sets a finalizer and a status, and checks new objects by an admission webhook.

#![allow(clippy::print_stdout, reason = "the log of a container is what it prints")]

mod leader;
mod webhook;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::finalizer::{self, Event, finalizer};
use kube::runtime::watcher;
use kube::{Client, Resource, ResourceExt};
use serde_json::json;

const FINALIZER: &str = "fleets.example.com/roster";
/// Field manager of the operator.
const MANAGER: &str = "fleet-operator";
/// Pause before a failed fleet is tried again.
const RETRY: Duration = Duration::from_secs(1);

struct Context {
    client: Client,
    fleet: ApiResource,
}

#[tokio::main]
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, which the API server does not offer either")]
async fn main() -> anyhow::Result<()> {
    rustls::crypto::ring::default_provider().install_default().ok().context("a TLS provider exists already")?;
    // In a pod, this reads the address of the API and the token of the pod's account.
    let client = Client::try_default().await?;
    let namespace = client.default_namespace().to_owned();
    webhook::start(client.clone(), &namespace).await?;
    leader::elect(client.clone(), &namespace).await?;

    let fleet = ApiResource::from_gvk(&GroupVersionKind::gvk("example.com", "v1", "Fleet"));
    let fleets: Api<DynamicObject> = Api::all_with(client.clone(), &fleet);
    let rosters: Api<ConfigMap> = Api::all(client.clone());
    let context = Arc::new(Context { client, fleet: fleet.clone() });
    Controller::new_with(fleets, watcher::Config::default(), fleet)
        .owns(rosters, watcher::Config::default())
        .run(reconcile, |_, _, _| Action::requeue(RETRY), context)
        .for_each(|outcome| async {
            match outcome {
                Ok((fleet, _)) => println!("reconciled {}", fleet.name),
                Err(error) => println!("cannot reconcile: {error:?}"),
            }
        })
        .await;
    Ok(())
}

async fn reconcile(fleet: Arc<DynamicObject>, context: Arc<Context>) -> Result<Action, finalizer::Error<kube::Error>> {
    let namespace = fleet.namespace().unwrap_or_default();
    let api = Api::namespaced_with(context.client.clone(), &namespace, &context.fleet);
    finalizer(&api, FINALIZER, fleet, |event| async {
        match event {
            Event::Apply(fleet) => apply(&context, &api, &namespace, &fleet).await?,
            // The roster is deleted with its owner. An operator would release here what lives outside of the cluster.
            Event::Cleanup(fleet) => println!("fleet {} is dissolved", fleet.name_any()),
        }
        Ok(Action::await_change())
    })
    .await
}

/// Writes the roster of a fleet, then its status.
async fn apply(
    context: &Context,
    api: &Api<DynamicObject>,
    namespace: &str,
    fleet: &DynamicObject,
) -> Result<(), kube::Error> {
    let name = fleet.name_any();
    let ships = fleet.data["spec"]["ships"].as_i64().unwrap_or_default();
    let roster: Vec<String> = (1..=ships).map(|number| format!("{name}-{number}")).collect();
    let rosters: Api<ConfigMap> = Api::namespaced(context.client.clone(), namespace);
    let desired = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": format!("{name}-roster"), "ownerReferences": [fleet.controller_owner_ref(&context.fleet)]},
        "data": {"ships": roster.join("\n")},
    });
    let parameters = PatchParams::apply(MANAGER).force();
    rosters.patch(&format!("{name}-roster"), &parameters, &Patch::Apply(desired)).await?;
    let status = json!({
        "apiVersion": "example.com/v1", "kind": "Fleet",
        "status": {"ships": ships, "observedGeneration": fleet.metadata.generation},
    });
    api.patch_status(&name, &parameters, &Patch::Apply(status)).await?;
    Ok(())
}
