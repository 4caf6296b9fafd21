//! The file of a `clusterTrustBundle` source.

use std::collections::BTreeSet;

use api::selector::LabelSelector;
use api::{json, pem};
use k8s_openapi::api::core::v1::ClusterTrustBundleProjection;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use crate::VolumeError;

/// Returns the field selector for the bundles that a source can contain.
pub fn field_selector(source: &ClusterTrustBundleProjection) -> String {
    match &source.name {
        Some(name) => format!("metadata.name={name}"),
        None => format!("spec.signerName={}", source.signer_name.as_deref().unwrap_or_default()),
    }
}

/// Returns each selected certificate once, given the bundles that match [`field_selector`].
///
/// # Errors
/// If a required source selects no bundle.
pub fn content(volume: &str, source: &ClusterTrustBundleProjection, bundles: &[Value]) -> Result<String, VolumeError> {
    let selector = source.label_selector.as_ref().map(|selector| LabelSelector::from_value(&json!(selector)));
    let selector = selector.transpose().map_err(|error| VolumeError::refused(volume, error.to_string()))?;
    let selected = bundles.iter().filter(|bundle| {
        source.name.is_some()
            || selector.as_ref().is_some_and(|selector| selector.matches_labels(&bundle["metadata"]["labels"]))
    });
    let anchors: BTreeSet<String> =
        selected.flat_map(|bundle| pem::certificates(json::text(bundle, "/spec/trustBundle"))).collect_btree();
    if !anchors.is_empty() || source.optional == Some(true) {
        return Ok(anchors.into_iter().collect());
    }

    let why = match (&source.name, selector) {
        (Some(name), _) => format!("ClusterTrustBundle {name:?} not found"),
        (None, Some(_)) => "combination of signerName and labelSelector matched zero ClusterTrustBundles".to_owned(),
        (None, None) => {
            "signerName alone matches no ClusterTrustBundle; add `labelSelector: {}` to select all".to_owned()
        }
    };
    Err(VolumeError::refused(volume, why))
}
