//! The AppArmor profile of Linux containers that name none.
//!
//! The API server annotates the Namespace `kube-system` when it creates it, and at no other time. So a cluster of an earlier
//! release keeps its unconfined containers, and nodes that join and clusters that are restored follow their cluster.

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Namespace;
use kube::Client;
use node_client::api_watch::{ApiWatch, Changes};
use runtime_contract::{APPARMOR_DEFAULT, Security};
use seam::{Seam, Task};
use tokio::sync::watch;

/// The Namespace with the cluster's setting, and its annotation.
const NAMESPACE: &str = "kube-system";
const ANNOTATION: &str = "bireme.dev/default-apparmor-profile";
/// Time for which a container's start waits for the setting before it fails and is retried.
const SETTING_WAIT: Duration = Duration::from_secs(5);

/// The cluster's setting has not been read since the agent started.
#[derive(Debug, thiserror::Error)]
#[error("the default AppArmor profile is unknown until the Namespace {NAMESPACE} has been read from the API server")]
pub(crate) struct UnknownDefault;

/// Whether containers get the default profile; `None` while that is unknown.
#[derive(Debug)]
pub(crate) struct AppArmorDefault(watch::Receiver<Option<bool>>);

impl AppArmorDefault {
    /// A default that does not depend on the cluster.
    pub(crate) fn fixed(is_enabled: bool) -> Self {
        Self(watch::channel(Some(is_enabled)).1)
    }

    /// Follows the cluster's setting, unless the node has one of its own or its runtime does not support the profile.
    pub(crate) fn start(seam: &Seam, client: &Client, is_supported: bool, own: Option<bool>) -> (Self, Option<Task>) {
        if !is_supported || own.is_some() {
            if !is_supported && own == Some(true) {
                tracing::warn!(
                    "node.appArmorDefault has no effect: it needs AppArmor, apparmor_parser and the built-in runtime"
                );
            }
            return (Self::fixed(is_supported && own == Some(true)), None);
        }
        let (sender, receiver) = watch::channel(None);
        let changes = ApiWatch::all(client).named(NAMESPACE).start(seam);
        (Self(receiver), Some(seam.spawn("default AppArmor profile", follow(changes, sender))))
    }

    /// Gives a Linux container the default profile, unless it names a profile or is privileged.
    ///
    /// # Errors
    /// If the cluster's setting is unknown. The container must not start unconfined then.
    pub(crate) async fn apply(&self, seam: &Seam, security: &mut Security) -> Result<(), UnknownDefault> {
        if security.apparmor.is_some() || security.privileged {
            return Ok(());
        }
        let mut setting = self.0.clone();
        let known = async { setting.wait_for(Option::is_some).await.ok().and_then(|setting| *setting) };
        let is_enabled = seam.timeout(SETTING_WAIT, known).await.ok().flatten().ok_or(UnknownDefault)?;
        security.apparmor = is_enabled.then(|| APPARMOR_DEFAULT.to_owned());
        Ok(())
    }
}

async fn follow(mut changes: Changes<Namespace>, setting: watch::Sender<Option<bool>>) {
    while let Some(batch) = changes.next().await {
        for namespace in batch.into_iter().filter_map(|change| change.object) {
            setting.send_replace(Some(is_enabled(&namespace)));
        }
    }
}

/// Reads the annotation. An invalid value enables the profile, so that a typing error does not remove a restriction.
fn is_enabled(namespace: &Namespace) -> bool {
    let value = namespace.metadata.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION));
    match value.map(String::as_str) {
        None | Some("Unconfined") => false,
        Some("RuntimeDefault") => true,
        Some(value) => {
            tracing::warn!(value, "{ANNOTATION} must be RuntimeDefault or Unconfined; using RuntimeDefault");
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use node_client::api_watch::Change;
    use runtime_contract::APPARMOR_UNCONFINED;
    use serde_json::{Value, json};

    use super::*;

    /// Returns the profile of a container in a cluster whose Namespace has these annotations.
    async fn profile(annotations: Option<Value>, mut security: Security) -> Result<Option<String>, UnknownDefault> {
        let change = annotations.map(|annotations| Change {
            key: (String::new(), NAMESPACE.to_owned()),
            uid: "u".to_owned(),
            object: serde_json::from_value(json!({ "metadata": { "annotations": annotations } })).unwrap(),
        });
        let (sender, receiver) = watch::channel(None);
        follow(futures::stream::iter([Vec::from_iter(change)]).boxed(), sender).await;
        AppArmorDefault(receiver).apply(&Seam::real(), &mut security).await.map(|()| security.apparmor)
    }

    #[tokio::test]
    async fn the_default_follows_the_annotation_of_the_cluster() {
        let plain = async |annotations| profile(Some(annotations), Security::default()).await.unwrap();
        assert_eq!(plain(json!({})).await, None);
        assert_eq!(plain(json!({ ANNOTATION: "Unconfined" })).await, None);
        assert_eq!(plain(json!({ ANNOTATION: "RuntimeDefault" })).await.as_deref(), Some(APPARMOR_DEFAULT));
        assert_eq!(plain(json!({ ANNOTATION: "typo" })).await.as_deref(), Some(APPARMOR_DEFAULT));
        assert!(profile(None, Security::default()).await.is_err());
    }

    #[tokio::test]
    async fn privileged_containers_and_those_with_a_profile_get_no_default() {
        let enabled = || Some(json!({ ANNOTATION: "RuntimeDefault" }));
        assert_eq!(profile(enabled(), Security { privileged: true, ..Security::default() }).await.unwrap(), None);
        let unconfined = Security { apparmor: Some(APPARMOR_UNCONFINED.to_owned()), ..Security::default() };
        assert_eq!(profile(enabled(), unconfined).await.unwrap().as_deref(), Some(APPARMOR_UNCONFINED));
    }
}
