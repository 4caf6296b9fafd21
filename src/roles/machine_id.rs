//! The ID with which this machine owns its node name; see [`api::node_owner`].
//!
//! A worker is known by the key with which it joins, so that only it can use a token to join under its name again. A
//! control-plane node issues its own certificates and has nothing to prove, so its instance ID suffices.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use api::change::Change;
use api::node_owner;
use api::requester::Requester;
use api::verbs::Verbs;
use rcgen::{KeyPair, PublicKeyData};
use serde_json::json;
use store::Store;

use super::instance::Instance;
use super::private_files::write_private_durably;
use super::settings::{Parts, Settings};

/// File in the data directory with a worker's key, PEM.
const KEY_FILE: &str = "join.key";
/// Start of the ID of a control-plane node.
const CONTROL_PLANE: &str = "control-plane:";

/// Returns the ID of this machine. An ephemeral node has none, because it could never return to its name.
pub(super) fn of(instance: &Instance, settings: &Settings) -> anyhow::Result<Option<String>> {
    if settings.ephemeral {
        return Ok(None);
    }

    // A worker that has become a control-plane node keeps its ID.
    if settings.parts == Parts::Node || instance.data.join(KEY_FILE).exists() {
        return Ok(Some(server::machine_id_of_key(&join_key(&instance.data)?.subject_public_key_info())));
    }
    Ok(Some(format!("{CONTROL_PLANE}{}", instance.id)))
}

/// Fails if the data directory has a damaged key.
pub(super) fn check(data: &Path) -> anyhow::Result<()> {
    if data.join(KEY_FILE).exists() { join_key(data).map(drop) } else { Ok(()) }
}

/// Returns the key with which this machine joins. The first call creates it.
pub(super) fn join_key(data: &Path) -> anyhow::Result<KeyPair> {
    let file = data.join(KEY_FILE);
    match std::fs::read_to_string(&file) {
        Ok(text) => KeyPair::from_pem(&text).with_context(|| {
            format!("{} is damaged: restore it from a copy, or delete it and the Node object", file.display())
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            write_private_durably(&file, &key.serialize_pem())?;
            Ok(key)
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
    }
}

/// Gives the only member of a cluster the name of a former control-plane node, as after a restore on a new machine.
/// Otherwise its start would fail, and leave no API server through which to delete the Node.
pub(super) async fn inherit_name(name: &str, id: &str, verbs: &dyn Verbs, store: &Store) -> anyhow::Result<()> {
    let Some(record) = verbs.view().find("", "nodes", "", name).cloned() else { return Ok(()) };
    let node = record.to_value()?;
    let is_of_other_member = node_owner::of(&node).is_some_and(|owner| owner != id && owner.starts_with(CONTROL_PLANE));
    if !is_of_other_member || store.members().await.len() > 1 {
        return Ok(());
    }

    tracing::info!(node = name, "taking over the node name of a former control-plane node");
    let patch = json!({"metadata": {"annotations": {node_owner::ANNOTATION: id}}});
    let change = Change::Patch { key: record.key.clone(), subresource: None, if_revision: None, patch };
    for result in verbs.apply_changes(&Requester::component("bootstrap"), None, vec![change]).await {
        result.with_context(|| format!("cannot take over node {name} from a former control-plane node"))?;
    }
    Ok(())
}
