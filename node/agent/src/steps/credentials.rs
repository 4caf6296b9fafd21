//! Credentials for image pulls: those of the pod's secrets, then those of the node's credential providers.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Secret as Object, ServiceAccount};
use node_client::pod;
use runtime_contract::{Credentials, DockerConfig, Keyring, Reference};
use std_ext::CollectBTree;

use super::StepRunner;
use crate::images::access::PullSecret;
use crate::images::credential_provider::{CredentialProvider, ImageCredentials};
use crate::images::token_attributes::{PodIdentity, TokenAttributes};
use crate::spec::references::References;

/// Lifetime of a token for a credential provider, as in the kubelet.
const TOKEN_SECONDS: i64 = 3600;

/// The means by which a pod can prove its access to an image.
#[derive(Debug, Default)]
pub(super) struct PodCredentials {
    secrets: Vec<PullCredentials>,
    /// The pod's ServiceAccount, if a provider for the image takes tokens.
    account: Option<Arc<ServiceAccount>>,
}

impl PodCredentials {
    /// Returns the secrets and the ServiceAccount as the records of pulls name them.
    pub(super) fn owners(&self) -> Vec<PullSecret> {
        self.secrets.iter().filter_map(|candidate| candidate.secret.clone()).chain(self.account_owner()).collect()
    }

    fn account_owner(&self) -> Option<PullSecret> {
        self.account.as_ref().map(|account| PullSecret::of_service_account(&account.metadata))
    }
}

/// Credentials to try for a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PullCredentials {
    /// `None` for an anonymous pull.
    pub(super) credentials: Option<Credentials>,
    /// The secret or ServiceAccount that they belong to; `None` if all pods of the node may use them.
    pub(super) secret: Option<PullSecret>,
}

/// The Secret that holds a credential.
#[derive(Clone, Debug)]
struct SecretId {
    name: String,
    uid: String,
}

impl StepRunner {
    /// Reads the pod's credentials for an image.
    pub(super) async fn pod_credentials(&self, image: &Reference) -> PodCredentials {
        PodCredentials { secrets: self.secret_credentials(image).await, account: self.account_for(image).await }
    }

    /// Reads the pod's ServiceAccount if a provider needs it for an image.
    async fn account_for(&self, image: &Reference) -> Option<Arc<ServiceAccount>> {
        let providers = &self.context.pulls.settings.providers;
        providers.iter().find(|provider| provider.token_attributes.is_some() && provider.is_for(image))?;

        let read = self.context.cluster.service_account(pod::namespace(&self.pod), account_name(&self.pod)?).await;
        read.inspect_err(|error| tracing::warn!(%error, "cannot read the pod's ServiceAccount; pulling without it"))
            .ok()?
    }

    /// Credentials from the pod's secrets, the best match first. Missing secrets are skipped: the image may be public.
    async fn secret_credentials(&self, image: &Reference) -> Vec<PullCredentials> {
        let names = pull_secrets(&self.pod);
        if names.is_empty() {
            return Vec::new();
        }
        let references = References { secrets: names.iter().cloned().collect_btree(), ..References::default() };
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
        pod_credentials: PodCredentials,
    ) -> Vec<PullCredentials> {
        let mut keyring = Keyring::default();
        for provider in &self.context.pulls.settings.providers {
            let provided = Box::pin(self.ask_provider(provider, image, &pod_credentials)).await;
            let owner = provider.token_attributes.as_ref().and_then(|_| pod_credentials.account_owner());
            for (pattern, credentials) in provided.unwrap_or_default() {
                keyring.add(&pattern, credentials, owner.clone());
            }
        }

        let provided = keyring.find(image).into_iter();
        let provided =
            provided.map(|(login, owner)| PullCredentials { credentials: Some(login.clone()), secret: owner.clone() });
        let mut candidates: Vec<PullCredentials> = pod_credentials.secrets.into_iter().chain(provided).collect();
        if candidates.is_empty() {
            candidates.push(PullCredentials { credentials: None, secret: None });
        }
        candidates
    }

    /// Returns a provider's credentials, or `None` if it does not apply to this pod and image.
    async fn ask_provider(
        &self,
        provider: &CredentialProvider,
        image: &Reference,
        pod_credentials: &PodCredentials,
    ) -> Option<ImageCredentials> {
        let identity = match &provider.token_attributes {
            _ if !provider.is_for(image) => return None,
            Some(attributes) if attributes.require_service_account || account_name(&self.pod).is_some() => {
                Some(self.provider_identity(attributes, pod_credentials.account.as_ref()?).await?)
            }
            _ => None,
        };

        let cache = &self.context.pulls.provider_cache;
        Some(cache.credentials_for(&self.context.seam, provider, image, identity.as_ref()).await)
    }

    /// Returns the token and annotations for a provider. A ServiceAccount opts in by having the required annotations.
    async fn provider_identity(&self, attributes: &TokenAttributes, account: &ServiceAccount) -> Option<PodIdentity> {
        let annotations = attributes.annotations(account)?;
        let token = self.context.tokens.get(&self.context, &self.pod, &attributes.audience, TOKEN_SECONDS).await;
        let token = token
            .inspect_err(|error| tracing::warn!(%error, "no token for a credential provider; skipping it"))
            .ok()?;

        Some(PodIdentity {
            account_uid: account.metadata.uid.clone()?,
            token,
            annotations,
            cache_type: attributes.cache_type,
        })
    }
}

fn account_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.service_account_name.as_deref().filter(|name| !name.is_empty())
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
