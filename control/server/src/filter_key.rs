//! The endpoint with the key of HTTP filters. The first request creates the key.
//!
//! Running filters keep their public key, so it is not derived from the cluster's other keys, which a rotation replaces
//! and a restore may not have.

use api::filter_key::{FilterKey, NAME, NAMESPACE};
use api::meta::Resource;
use api::node_features::{ANNOUNCED_CONDITION, FILTER_AUTHENTICATION, is_declared};
use api::status::Status;
use api::view::View;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use crate::bootstrap::object::{self, BootstrapObject};
use crate::core::{Core, decode_record};
use crate::response::{self, Reply};

/// `type` of the Secret.
const TYPE: &str = "bireme.dev/filter-key";

/// Responds with the key. `node` is the requester, if that is a node.
///
/// # Errors
/// 409 if there is no usable key until an administrator acts. Never 403 or 404, by which nodes recognize a release
/// without this endpoint.
pub(crate) async fn respond(core: &Core, node: Option<&str>, headers: &HeaderMap) -> Result<Reply, Status> {
    if core.store.view().find("", "secrets", NAMESPACE, NAME).is_none() {
        create(core).await.map_err(|status| {
            let message = format!("cannot create Secret {NAMESPACE}/{NAME}: {}", status.message);
            if status.code < 500 { Status::new(409, "Conflict", message) } else { Status::unavailable(message, 1) }
        })?;
    }

    let view = core.store.view();
    let secret = view.find("", "secrets", NAMESPACE, NAME);
    let secret = secret.ok_or_else(|| Status::unavailable(format!("Secret {NAMESPACE}/{NAME} is being created"), 1))?;
    let (seed, public_key) = key_pair(&decode_record(secret)?).ok_or_else(|| {
        let message = format!("Secret {NAMESPACE}/{NAME} has no seed of 32 bytes: delete it to get a new key");
        Status::new(409, "Conflict", message)
    })?;
    let key = FilterKey { seed, public_key, has_older_nodes: has_older_nodes(&view, node) };
    Ok(response::json(serde_json::to_vec(&key).map_err(Status::internal)?, headers))
}

/// Creates the Secret, unless another request does so first. It bypasses admission, so no webhook sees it.
async fn create(core: &Core) -> Result<(), Status> {
    let mut seed = [0; 32];
    core.seam.random().fill(&mut seed);
    let secret = json!({
        "metadata": {"namespace": NAMESPACE, "name": NAME},
        "type": TYPE,
        "immutable": true,
        "data": {"seed": STANDARD.encode(seed)},
    });
    object::create_missing(core, &[BootstrapObject::of("", "secrets", secret, Value::Null)?]).await
}

/// The seed in the Secret, and its public key.
fn key_pair(secret: &Value) -> Option<([u8; 32], [u8; 32])> {
    let seed: [u8; 32] = STANDARD.decode(secret["data"]["seed"].as_str()?).ok()?.try_into().ok()?;
    let pair = Ed25519KeyPair::from_seed_unchecked(&seed).ok()?;
    Some((seed, pair.public_key().as_ref().try_into().ok()?))
}

/// Whether a node calls filters without authentication. Those without [`ANNOUNCED_CONDITION`], such as kubelets, call none.
/// The requester has been upgraded, even if its status does not say so yet.
fn has_older_nodes(view: &View, requester: Option<&str>) -> bool {
    let mut others = view.list(&Resource::new("", "nodes"), None).filter(|node| Some(node.key.name()) != requester);
    // Every node that serves a filter polls this, so upgraded nodes are not decoded.
    others.any(|node| !node.body.contains(FILTER_AUTHENTICATION) && is_declared(node, ANNOUNCED_CONDITION))
}
