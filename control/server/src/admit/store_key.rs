//! The Secret with the key of a namespace's default store for Wasm containers. Controllers have no random numbers, so
//! the server generates the key.

use api::json;
use api::status::Status;
use api::view::View;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{AdmissionResult, Review};

/// Name of the Secret.
const NAME: &str = "bireme-store";

/// `type` of the Secret.
const TYPE: &str = "bireme.dev/store-key";

/// Condition by which a node says that a pod needs the store.
const CONDITION: &str = "bireme.dev/UsesDefaultStore";

/// Adds a random key to such a Secret, if it has none.
pub(super) fn fill(review: &Review<'_>, secret: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if review.is_about("", "secrets") && secret["type"] == TYPE && json::text(secret, "/data/key").is_empty() {
        let mut key = [0; 32];
        review.core.seam.random().fill(&mut key);
        if let Some(data) = json::object_entry(secret, "data") {
            data.insert("key".to_owned(), json!(STANDARD.encode(key)));
        }
    }
    Ok(())
}

/// Whether a Secret is the key of a store that a pod on the node uses.
///
/// A node writes the condition itself, so the Secret's type is what protects other Secrets of that name. Mirror pods do
/// not count, because a node can create them in any namespace.
pub(crate) fn is_store_key_of_node(node: &str, namespace: &str, name: &str, view: &View) -> bool {
    if name != NAME
        || view.find("", "secrets", namespace, name).is_some_and(|secret| secret.field("type") != Some(TYPE))
    {
        return false;
    }
    let pods = view.on_node(node).filter(|pod| pod.key.namespace() == namespace);
    pods.filter_map(|pod| pod.body.decode::<Value>().ok()).any(|pod| {
        !super::mirror::is_mirror(&pod)
            && json::items(&pod, "/status/conditions").iter().any(|condition| condition["type"] == CONDITION)
    })
}
