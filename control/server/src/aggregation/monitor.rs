//! Follows APIServices, and checks the servers of aggregated APIs: at once after a change that concerns them, and every
//! half minute. Each member reads their documents; the leader writes the conditions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::requester::Requester;
use api::status::Status;
use api::view::Event;
use futures::StreamExt;
use serde_json::Value;
use std_ext::CollectBTree;
use tokio_util::sync::CancellationToken;

use super::api_service::RemoteApi;
use super::availability::{self, Availability};
use super::documents::RemoteDocuments;
use super::forward;
use super::metrics::AvailabilityMetrics;
use super::registry::{API_SERVICES, RemoteApis};
use crate::core::{Core, Part, WriteRequest, stored_kind};
use crate::node_client::NodeClient;
use crate::options::WriteOptions;
use crate::state::App;
use crate::verbs::field_managers;
use crate::verbs::modify::NewState;

/// Interval of checks without a change; as kube-apiserver.
const INTERVAL: Duration = Duration::from_secs(30);
/// Pause after a failed check.
const RETRY: Duration = Duration::from_secs(2);
/// Attempts of a check. Each may reach another pod of the Service.
const ATTEMPTS: usize = 3;
/// Concurrent checks.
const CONCURRENT_MAX: usize = 8;

/// Runs until the server stops.
pub(crate) async fn run(app: Arc<App>, stop: CancellationToken) {
    app.remote_apis.mark_all_due();
    // Separate, because a change must not wait until slow servers have responded.
    let run = futures::future::join(follow(&app), check_when_due(&app));
    stop.run_until_cancelled(run).await;
}

/// Updates the registry after each change.
async fn follow(app: &App) {
    let (store, apis) = (&app.core.store, &app.remote_apis);
    let mut position = store.view().revision();
    apis.reload(&store.view());
    loop {
        match store.events(position).await {
            // The store returns no events only if it is closed.
            Ok(events) if events.is_empty() => return,
            Ok(events) => {
                position = events.last().map_or(position, |event| event.revision);
                let names: Vec<String> = events.iter().flat_map(|event| concerned(apis, event)).collect();
                apis.mark_due(names);
            }
            // The history does not go back this far: read everything again.
            Err(_) => {
                let view = store.view();
                position = view.revision();
                apis.reload(&view);
                apis.mark_all_due();
            }
        }
    }
}

/// Checks what is due.
async fn check_when_due(app: &App) {
    let (seam, apis) = (&app.core.seam, &app.remote_apis);
    let metrics = AvailabilityMetrics::new(seam.metrics());
    let mut next_round = seam.moment() + INTERVAL;
    loop {
        let failed = check_all(app, apis.take_due(), &metrics).await;
        metrics.retain(|name| apis.spec_of(name).is_some());
        let retry = if failed.is_empty() { INTERVAL } else { RETRY };
        let pause = retry.min(next_round.since(seam.moment()));
        if seam.timeout(pause, apis.due()).await.is_err() {
            apis.mark_due(failed);
        }
        if next_round <= seam.moment() {
            next_round = seam.moment() + INTERVAL;
            apis.mark_all_due();
        }
    }
}

/// Updates the registry, and returns the names of APIServices that must be checked after an event.
fn concerned(apis: &RemoteApis, event: &Event) -> Vec<String> {
    let Some(key) = event.key() else { return Vec::new() };
    let (group, plural) = API_SERVICES;
    if key.is_resource(group, plural) {
        let before = apis.spec_of(key.name());
        apis.update(key.name(), event.after.as_deref());
        // A change of the status alone, which is often the result of a check, needs no other.
        let is_changed = apis.spec_of(key.name()).is_some_and(|spec| before.as_ref() != Some(&spec));
        return if is_changed { vec![key.name().to_owned()] } else { Vec::new() };
    }
    let service = match (key.group(), key.plural()) {
        ("", "services") => Some(key.name()),
        ("discovery.k8s.io", "endpointslices") => {
            event.after.as_ref().or(event.before.as_ref()).and_then(|slice| slice.label(availability::SERVICE))
        }
        _ => return Vec::new(),
    };
    let uses = |api: &Arc<RemoteApi>| api.service.namespace == key.namespace() && Some(&*api.service.name) == service;
    apis.all().iter().filter(|api| uses(api)).map(|api| api.name.clone()).collect()
}

/// Checks these APIServices. Returns those that must be checked again soon.
async fn check_all(app: &App, names: BTreeSet<String>, metrics: &AvailabilityMetrics) -> BTreeSet<String> {
    let apis = app.remote_apis.all().into_iter().filter(|api| names.contains(&api.name));
    let checks = apis.map(|api| async move {
        let result = check(app, &api, metrics).await;
        if let Err(status) = &result {
            tracing::debug!(api_service = api.name, %status, "cannot check an APIService; trying again");
        }
        (api, matches!(result, Ok(true)))
    });
    let results: Vec<_> = futures::stream::iter(checks).buffer_unordered(CONCURRENT_MAX).collect().await;
    results.into_iter().filter(|(_, is_done)| !is_done).map(|(api, _)| api.name.clone()).collect_btree()
}

/// Checks one APIService. Returns whether its server responds, or cannot until another object changes.
async fn check(app: &App, api: &RemoteApi, metrics: &AvailabilityMetrics) -> Result<bool, Status> {
    let objects = availability::check_objects(&app.core.store.view(), &api.service)?;
    let (availability, documents) = match objects {
        Err(missing) => (missing, None),
        Ok(()) => match fetch_documents(&app.core, &app.node_client, api).await {
            Ok(documents) => (Availability::passed(), Some(documents)),
            Err(why) => (Availability::failed(api, &why), None),
        },
    };
    metrics.record(&api.name, &availability);
    app.remote_apis.set_documents(&api.name, documents);
    if app.core.is_leader() {
        write_condition(&app.core, &api.name, &availability).await?;
    }
    Ok(availability.reason != "FailedDiscoveryCheck")
}

async fn fetch_documents(core: &Core, nodes: &NodeClient, api: &RemoteApi) -> Result<RemoteDocuments, String> {
    let mut error = String::new();
    for _ in 0..ATTEMPTS {
        match forward::fetch(core, nodes, api, &api.path()).await {
            Ok(resources) => {
                let resources: Value = serde_json::from_slice(&resources).unwrap_or_default();
                // Older servers have no document of version 3, and some servers have none at all.
                let open_api = forward::fetch(core, nodes, api, &format!("/openapi/v3{}", api.path())).await.ok();
                let open_api_v2 = forward::fetch(core, nodes, api, "/openapi/v2").await.ok();
                let documents = RemoteDocuments::of(&resources, open_api.as_deref(), open_api_v2.as_deref());
                return documents.map_err(|status| status.message);
            }
            Err(why) => error = why,
        }
    }
    Err(error)
}

/// Writes the condition `Available`, unless it is there already.
async fn write_condition(core: &Core, name: &str, availability: &Availability) -> Result<(), Status> {
    let (group, plural) = API_SERVICES;
    let now = core.seam.now();
    let view = core.store.view();
    let Some(record) = view.find(group, plural, "", name) else { return Ok(()) };
    if availability.conditions(&crate::core::decode_record(record)?, now).is_none() {
        return Ok(());
    }
    let kind = stored_kind(group, plural).ok_or_else(|| Status::internal("apiservices are not served"))?;
    let requester = Requester::component("kube-aggregator");
    let manager = field_managers::of_component(&requester);
    let options = WriteOptions::default();
    let request = WriteRequest { requester: &requester, epoch: None, kind, namespace: "", name, manager, options };
    let change = |old: &Value| {
        let mut next = old.clone();
        if let Some(conditions) = availability.conditions(old, now) {
            next["status"]["conditions"] = conditions;
        }
        Ok(NewState::at_any_revision(next))
    };
    match core.modify(&request, Part::Status, change).await {
        // Somebody has just deleted it.
        Err(status) if status.code == 404 => Ok(()),
        result => result.map(drop),
    }
}
