//! Changes to the built-in objects that release 0.1.0 has stored.

use api::status::Status;
use store::{Precondition, Write};

use super::api_services::{AUTOMANAGED, METRICS, REGISTRATION};
use crate::core::{Core, decode_record};

/// Removes the APIService of metrics that release 0.1.0 created.
pub(super) async fn remove_metrics_service(core: &Core) -> Result<(), Status> {
    let name = format!("v1beta1.{METRICS}");
    let view = core.store.view();
    let Some(record) = view.find(REGISTRATION, "apiservices", "", &name) else { return Ok(()) };
    if decode_record(record)?["metadata"]["labels"][AUTOMANAGED].is_null() {
        return Ok(());
    }
    let unchanged = Precondition::At(record.key.clone(), record.revision);
    let removal = Write::Delete { key: record.key.clone() };
    // If it has changed meanwhile, another server has removed it or somebody has taken it over.
    core.propose(None, vec![unchanged], vec![removal]).await.map(drop)
}
