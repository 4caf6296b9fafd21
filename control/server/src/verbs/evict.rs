//! Evicts a pod if its disruption budgets allow that, and updates them.

use std::sync::Arc;

use api::eviction::{self, BudgetUpdate, Disruption};
use api::meta::Resource;
use api::record::Record;
use api::selector::required_label;
use api::status::Status;
use api::view::View;
use api_wire::decode::{FieldValidation, Target};
use http::HeaderMap;
use serde_json::Value;
use store::Precondition;

use crate::core::{Core, WriteRequest, decode_record, stored_kind};
use crate::options::DeleteOptions;
use crate::query::Query;
use crate::verbs::delete::{DeletionReview, MarkedObject};
use crate::{body, system_fields};

/// API group of evictions and disruption budgets.
const GROUP: &str = "policy";
/// Resource of disruption budgets.
const BUDGETS: &str = "poddisruptionbudgets";

/// Decodes an `Eviction` of `policy/v1` or `policy/v1beta1`, which have the same fields.
pub(crate) fn decode_eviction(headers: &HeaderMap, body: &[u8], validation: FieldValidation) -> Result<Value, Status> {
    let current = Target::of(GROUP, "v1", "Eviction");
    let eviction = body::decode_object(current, headers, body, validation).or_else(|error| {
        let old = Target { version: "v1beta1", ..current };
        body::decode_object(old, headers, body, validation).map_err(|_| error)
    });
    Ok(eviction?.0)
}

/// The options of the pod's deletion.
///
/// # Errors
/// 400 if URL and body name different pods, 422 if the options are invalid.
pub(crate) fn delete_options(
    request: &WriteRequest<'_>,
    eviction: &Value,
    query: &Query,
) -> Result<DeleteOptions, Status> {
    if system_fields::meta_text(eviction, "name") != request.name {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    DeleteOptions::of(query, Some(&eviction["deleteOptions"]))
}

impl Core {
    /// Evicts a pod. The budget and the pod are updated in one transaction.
    ///
    /// # Errors
    /// See [`eviction::check_budgets`] and [`Core::delete`].
    pub(crate) async fn evict(&self, request: &WriteRequest<'_>, options: &DeleteOptions) -> Result<(), Status> {
        let mark = |view: &View, pod: &Value| {
            let label = |key: &str| pod["metadata"]["labels"][key].as_str();
            let records = view.list(&Resource::new(GROUP, BUDGETS), Some(request.namespace));
            let records: Vec<&Arc<Record>> =
                records.filter(|budget| required_label::may_select(budget, label)).collect();
            let budgets: Vec<Value> = records.iter().map(|record| decode_record(record)).collect::<Result<_, _>>()?;
            let mut evicted = pod.clone();
            eviction::set_disruption_target(&mut evicted, Disruption::Eviction, self.seam.now());
            let budget_write = match eviction::check_budgets(pod, &budgets, self.seam.now())? {
                BudgetUpdate::NotNeeded => None,
                BudgetUpdate::Required(index, next) => {
                    let budget = records[index];
                    let kind = stored_kind(GROUP, BUDGETS).ok_or_else(|| Status::internal("budgets are not served"))?;
                    let unchanged = Precondition::At(budget.key.clone(), budget.revision);
                    Some((unchanged, Self::encode_write(kind, &budget.key, &next)?))
                }
            };
            Ok(MarkedObject { object: evicted, budget_write })
        };
        self.delete_marked(request, options, DeletionReview::Done, mark).await.map(drop)
    }
}
