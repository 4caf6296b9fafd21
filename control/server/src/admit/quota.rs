//! Charges objects to the quotas of their namespace (plug-in `ResourceQuota`).
//!
//! The running total in the status of each quota is written in the same transaction as the object, on condition that
//! nobody else has charged the quota meanwhile. Writes that are charged to one namespace take turns, since otherwise all
//! but one of them would fail and start again.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use api::kind::Subresource;
use api::meta::{Resource, Timestamp};
use api::record::Record;
use api::resource_quota::{Consumer, Quota, ResourceList, is_counted, is_terminating};
use api::status::Status;
use api::view::View;
use serde_json::{Map, Value};
use std_ext::CollectBTree;
use store::Precondition;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::{AdmissionResult, Review};
use crate::core::{Core, decode_record, stored_kind};
use api::operation::Operation;

/// Queues for turns. Namespaces may share one.
const QUEUES: usize = 64;

/// Lets charged writes of a namespace happen one after the other.
#[derive(Debug)]
pub(crate) struct QuotaTurns(Vec<Arc<Mutex<()>>>);

/// The turn of one write, which ends when this is dropped.
pub(crate) type QuotaTurn = Arc<OwnedMutexGuard<()>>;

impl Default for QuotaTurns {
    fn default() -> Self {
        Self((0..QUEUES).map(|_| Arc::default()).collect())
    }
}

impl QuotaTurns {
    async fn wait(&self, namespace: &str) -> Option<QuotaTurn> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(namespace);
        let queue = usize::try_from(hash % QUEUES as u64).ok().and_then(|index| self.0.get(index))?;
        Some(Arc::new(Arc::clone(queue).lock_owned().await))
    }
}

/// Whether the namespace has quotas that may count the object.
pub(super) fn must_charge(review: &Review<'_>, object: &Value) -> bool {
    consumes(review, object) && quotas(review.view, review.request.namespace).next().is_some()
}

/// Refuses an object that exceeds a quota. Otherwise its write also updates the quotas.
pub(super) async fn charge(review: &Review<'_>, object: &Value, result: &mut AdmissionResult) -> Result<(), Status> {
    result.turn = review.core.quota_turns.wait(review.request.namespace).await;
    // Only now the totals include the writes before this one.
    let view = review.core.store.view();
    for record in quotas(&view, review.request.namespace) {
        charge_to(review, &view, record, object, result)?;
    }
    Ok(())
}

fn quotas<'v>(view: &'v View, namespace: &str) -> impl Iterator<Item = &'v Arc<Record>> + use<'v> {
    view.list(&Resource::new("", "resourcequotas"), Some(namespace))
}

/// Whether a write can consume something. Most updates cannot.
fn consumes(review: &Review<'_>, object: &Value) -> bool {
    let resource = review.request.kind.stored_resource();
    if review.request.namespace.is_empty() || !is_counted(&resource) {
        return false;
    }
    let resource = (&*resource.group, &*resource.plural);
    match (review.operation, review.subresource) {
        (Operation::Create, None) => true,
        (Operation::Update, Some(Subresource::Resize)) => resource == ("", "pods"),
        // The deadline moves a pod from one scope to another.
        (Operation::Update, None) if resource == ("", "pods") => {
            review.old.is_some_and(|old| is_terminating(&old["spec"]) != is_terminating(&object["spec"]))
        }
        (Operation::Update, None) => {
            matches!(resource, ("", "services" | "persistentvolumeclaims") | ("resource.k8s.io", "resourceclaims"))
        }
        _ => false,
    }
}

fn charge_to(
    review: &Review<'_>,
    view: &View,
    record: &Record,
    object: &Value,
    result: &mut AdmissionResult,
) -> Result<(), Status> {
    let now = review.core.seam.now();
    let mut stored = decode_record(record)?;
    let quota = Quota::of(&stored);
    let forbidden = |why: String| review.forbidden(object, &why);
    let resource = review.request.kind.stored_resource();
    let requested = quota.request(Consumer { resource: &resource, object, old: review.old }, now).map_err(forbidden)?;
    if requested.is_empty() {
        return Ok(());
    }
    let total = add(&quota, view, review.request.namespace, now, &requested)?.map_err(forbidden)?;
    if review.is_dry_run() {
        return Ok(());
    }
    if let Some(status) = api::json::object_entry(&mut stored, "status") {
        status.insert("hard".to_owned(), to_value(&quota.hard));
        status.insert("used".to_owned(), to_value(&total));
    }
    let kind = stored_kind("", "resourcequotas").ok_or_else(|| Status::internal("ResourceQuotas are not served"))?;
    result.preconditions.push(Precondition::At(record.key.clone(), record.revision));
    result.writes.push(Core::encode_write(kind, &record.key, &stored)?);
    Ok(())
}

/// Adds a request to the total of a quota. The inner error says which limit would be exceeded.
fn add(
    quota: &Quota,
    view: &View,
    namespace: &str,
    now: Timestamp,
    requested: &ResourceList,
) -> Result<Result<ResourceList, String>, Status> {
    if quota.has_total()
        && let Ok(total) = quota.add(&quota.used, requested)
    {
        return Ok(Ok(total));
    }
    // The quota is new, or the running total still includes objects that are gone.
    let used = quota.measure(view, namespace, now, decode_record)?;
    Ok(quota.add(&used, requested))
}

fn to_value(list: &ResourceList) -> Value {
    list.iter().map(|(name, amount)| (name.clone(), amount.to_string().into())).collect_btree::<Map<_, _>>().into()
}
