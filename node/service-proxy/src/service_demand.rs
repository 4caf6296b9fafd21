//! Reports which Services this node has clients for, so that their pods are started and stay.
//!
//! The proxy for Ingresses tells about its requests, and the pod network about connections to the Services' own addresses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::scale_from_zero::{DEMAND_ANNOTATION, Demand, Demands, format_demands};
use ingress::{Activity, Waiting};
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::Patch;
use node_client::raw_object::RawApi;
use seam::{Task, Timestamp};
use serde_json::json;
use std_ext::CollectBTree;

use crate::context::Context;
use crate::services::ObjectKey;

/// Precision of reported times. A Node is written at most this often for a Service that is always in use.
const STEP_SECONDS: i64 = 10;
/// Time after which a Service without clients is forgotten.
const FORGOTTEN: Duration = Duration::from_hours(24);
/// Wait before a refused report is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// Interval at which open connections are counted: often enough for the shortest quiet time, of 30 seconds.
const COUNT_INTERVAL: Duration = Duration::from_secs(12);

/// Starts the tasks that report demand. `activity` is also told by the proxy for Ingresses.
pub(crate) fn start(context: &Arc<Context>, client: &Client, activity: &Activity) -> [Task; 3] {
    let (seam, context, activity) = (&context.seam, || Arc::clone(context), || activity.clone());
    let reporter = DemandReporter { client: client.clone(), context: context(), activity: activity(), written: None };
    [
        seam.spawn("report demand for services", reporter.run()),
        seam.spawn("connections without pods", follow_waiting(context(), activity())),
        seam.spawn("connections to services on demand", count_connections(context(), activity())),
    ]
}

/// Notes for which Services connections wait.
async fn follow_waiting(context: Arc<Context>, activity: Activity) {
    let Some(mut ports) = context.network.waiting_ports() else { return };
    let mut waiting: BTreeMap<ObjectKey, Waiting> = BTreeMap::new();
    while ports.changed().await.is_ok() {
        let services = context.services.on_demand(&ports.borrow_and_update());
        waiting.retain(|service, _| services.contains(service));
        for service in services {
            if !waiting.contains_key(&service)
                && let Some(client) = activity.wait(&service)
            {
                waiting.insert(service, client);
            }
        }
    }
}

/// Notes which Services have connections.
async fn count_connections(context: Arc<Context>, activity: Activity) {
    loop {
        context.seam.sleep(COUNT_INTERVAL).await;
        match context.network.used_ports().await {
            Ok(ports) => context.services.on_demand(&ports).iter().for_each(|service| activity.serve(service)),
            Err(error) => {
                tracing::warn!(%error, "Deployments may be scaled to zero although they are in use; retrying");
            }
        }
    }
}

/// Writes the demand to the Node object.
struct DemandReporter {
    client: Client,
    context: Arc<Context>,
    activity: Activity,
    /// `None` at first: an earlier run of the agent may have left something.
    written: Option<Demands>,
}

impl DemandReporter {
    async fn run(mut self) {
        let mut changes = self.activity.changes();
        loop {
            let is_written = self.update().await;
            // The sender lives as long as `self`.
            let changed = changes.changed();
            if is_written {
                drop(changed.await);
            } else {
                drop(self.context.seam.timeout(RETRY, changed).await);
            }
        }
    }

    /// Writes what has changed. Returns whether the Node object is up to date.
    async fn update(&mut self) -> bool {
        let now = self.context.seam.now();
        let demand = |idle: Duration| {
            let last = now.as_second().saturating_sub(i64::try_from(idle.as_secs()).unwrap_or(i64::MAX));
            let rounded = last - last.rem_euclid(STEP_SECONDS) + STEP_SECONDS;
            Demand::Served(Timestamp::from_second(rounded).unwrap_or(now))
        };
        let all = self.activity.all().into_iter().filter(|(_, idle)| idle.is_none_or(|idle| idle < FORGOTTEN));
        let demands: Demands =
            all.map(|(service, idle)| (service, idle.map_or(Demand::Waiting, demand))).collect_btree();
        if self.written.as_ref() == Some(&demands) {
            return true;
        }
        let name = &self.context.node_name;
        let text = (!demands.is_empty()).then(|| format_demands(&demands));
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { DEMAND_ANNOTATION: text } } }));
        match RawApi::all::<Node>(&self.client).patch(name, &patch).await {
            Ok(_) => {
                self.written = Some(demands);
                true
            }
            Err(error) => {
                tracing::debug!(%error, "cannot write the demand for Services to the Node; retrying");
                false
            }
        }
    }
}
