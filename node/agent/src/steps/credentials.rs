//! Credentials for image pulls: those of the pod's secrets, then those of the node's credential providers.

use k8s_openapi::api::core::v1::{Pod, Secret as Object};
use runtime_contract::{Credentials, DockerConfig, Keyring, Reference};

use super::StepRunner;
use crate::images::access::PullSecret;
use crate::pod;
use crate::spec::references::References;

/// Credentials to try for a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PullCredentials {
    /// `None` for an anonymous pull.
    pub(super) credentials: Option<Credentials>,
    /// The pod's secret that holds them; `None` if all pods of the node may use them.
    pub(super) secret: Option<PullSecret>,
}

/// The Secret that holds a credential.
#[derive(Clone, Debug)]
struct SecretId {
    name: String,
    uid: String,
}

impl StepRunner {
    /// Credentials from the pod's secrets, the best match first. Missing secrets are skipped: the image may be public.
    pub(super) async fn pod_credentials(&self, image: &Reference) -> Vec<PullCredentials> {
        let names = pull_secrets(&self.pod);
        if names.is_empty() {
            return Vec::new();
        }
        let references = References { secrets: names.iter().cloned().collect(), ..References::default() };
        let objects = match self.context.fetch(&self.pod, &references).await {
            Ok(objects) => objects,
            Err(error) => {
                tracing::warn!(%error, "cannot read the pod's pull secrets; pulling without them");
                return Vec::new();
            }
        };
        let mut keyring = Keyring::default();
        for name in names {
            let Some(object) = objects.secrets.get(&name).cloned().flatten() else {
                // In the kubelet's words.
                tracing::info!(secret = name, "unable to retrieve pull secret");
                continue;
            };
            if let Some(config) = docker_config(&object) {
                let uid = object.metadata.uid.clone().unwrap_or_default();
                keyring.add_config(&config, &SecretId { name, uid });
            }
        }
        let namespace = pod::namespace(&self.pod);
        let found = keyring.find(image).into_iter().map(|(credentials, owner)| PullCredentials {
            credentials: Some(credentials.clone()),
            secret: Some(PullSecret::new(namespace, &owner.name, &owner.uid, credentials)),
        });
        found.collect()
    }

    /// All credentials for an image, in the order in which they are tried. Without any, the pull is anonymous.
    pub(super) async fn all_credentials(
        &self,
        image: &Reference,
        pod_credentials: Vec<PullCredentials>,
    ) -> Vec<PullCredentials> {
        let mut keyring = Keyring::default();
        for provider in &self.context.pulls.settings.providers {
            for (pattern, credentials) in
                self.context.pulls.provider_cache.credentials_for(&self.context.seam, provider, image).await
            {
                keyring.add(&pattern, credentials, ());
            }
        }
        let provided = keyring.find(image).into_iter();
        let provided =
            provided.map(|(credentials, ())| PullCredentials { credentials: Some(credentials.clone()), secret: None });
        let mut candidates: Vec<PullCredentials> = pod_credentials.into_iter().chain(provided).collect();
        if candidates.is_empty() {
            candidates.push(PullCredentials { credentials: None, secret: None });
        }
        candidates
    }
}

fn pull_secrets(pod: &Pod) -> Vec<String> {
    let secrets = pod.spec.as_ref().and_then(|spec| spec.image_pull_secrets.as_deref()).unwrap_or_default();
    secrets.iter().map(|secret| secret.name.clone()).filter(|name| !name.is_empty()).collect()
}

/// The registry credentials in a Secret of either type.
fn docker_config(secret: &Object) -> Option<DockerConfig> {
    let data = |key: &str| secret.data.as_ref()?.get(key).map(|bytes| bytes.0.clone());
    let read = DockerConfig::of_secret(secret.type_.as_deref()?, data)?;
    read.inspect_err(|error| tracing::warn!(%error, secret = secret.metadata.name, "invalid pull secret")).ok()
}
