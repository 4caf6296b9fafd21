//! The status of CustomResourceDefinitions, which is set with each write, so that their kinds are served at once.

use api::custom_definition::{self, NamesInUse};
use api::status::Status;
use serde_json::Value;

use super::{AdmissionResult, Review};

/// Sets accepted names, conditions and stored versions.
pub(super) fn set_status(review: &Review<'_>, object: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if !review.is_about(custom_definition::GROUP, custom_definition::PLURAL) || !review.writes_object() {
        return Ok(());
    }

    // The status names the generation, which the write would only increase after admission.
    if let Some(old) = review.old.filter(|old| old["spec"] != object["spec"]) {
        object["metadata"]["generation"] = (api::json::integer(old, "/metadata/generation") + 1).into();
    }
    let in_use = NamesInUse::by_others(review.view, object)?;
    object["status"] = custom_definition::status(object, &in_use, review.core.seam.now());
    Ok(())
}
