//! Fetches the trust bundles and certificates of a pod's projected volumes.
//!
//! Files that are already in such a volume can be trusted, because containers mount it read-only.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;

use k8s_openapi::api::core::v1::{ClusterTrustBundleProjection, PodCertificateProjection, PodSpec, VolumeProjection};
use node_client::events::EventType;
use node_client::pod;
use seam::blocking;
use serde_json::Value;
use volumes::pod_certificate::{Certificate, PemFiles};
use volumes::{FAILED_MOUNT, VolumeError, trust_bundle};

use super::StepRunner;

/// Returns the `clusterTrustBundle` and `podCertificate` sources of a pod, with the names of their volumes.
pub(super) fn sources(spec: &PodSpec) -> impl Iterator<Item = (&str, &VolumeProjection)> {
    spec.volumes.iter().flatten().flat_map(|volume| {
        let all = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        all.filter(|source| source.cluster_trust_bundle.is_some() || source.pod_certificate.is_some())
            .map(move |source| (volume.name.as_str(), source))
    })
}

impl StepRunner {
    /// Returns the files of all such sources, by volume.
    pub(super) async fn fetch_pem_files(&self) -> Result<BTreeMap<String, PemFiles>, VolumeError> {
        let sources: Vec<_> = sources(self.spec()).collect();
        let mut volumes = BTreeMap::<String, PemFiles>::new();
        let mut lists = BTreeMap::new();
        let mut first_error = None;
        for (index, (volume, source)) in sources.into_iter().enumerate() {
            let fetched = match (&source.cluster_trust_bundle, &source.pod_certificate) {
                (Some(bundle), _) => self.fetch_trust_bundle(volume, bundle, &mut lists).await,
                (_, Some(certificate)) => self.fetch_certificate(volume, index, certificate).await,
                (None, None) => continue,
            };
            match fetched {
                Ok(files) => volumes.entry(volume.to_owned()).or_default().0.extend(files.0),
                // The loop continues so that signers get all of the pod's requests at once.
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(volumes), Err)
    }

    /// `lists` has the bundles that the pod's earlier sources have fetched, by field selector.
    async fn fetch_trust_bundle(
        &self,
        volume: &str,
        source: &ClusterTrustBundleProjection,
        lists: &mut BTreeMap<String, Vec<Value>>,
    ) -> Result<PemFiles, VolumeError> {
        let bundles = match lists.entry(trust_bundle::field_selector(source)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let bundles = self.context.cluster.trust_bundles(entry.key()).await;
                entry.insert(bundles.map_err(|error| VolumeError::refused(volume, error.to_string()))?)
            }
        };

        let content = match trust_bundle::content(volume, source, bundles) {
            Ok(content) => content,
            // As with the kubelet, a running pod keeps the file, and its other volumes are still refreshed.
            Err(error) => {
                let path = self.context.volumes(&self.pod).path(volume).join(&source.path);
                let Ok(current) = blocking(move || fs::read_to_string(path)).await else { return Err(error) };
                self.record_event(None, EventType::Warning, FAILED_MOUNT, error.to_string());
                current
            }
        };
        Ok(PemFiles([(source.path.clone(), content)].into()))
    }

    async fn fetch_certificate(
        &self,
        volume: &str,
        index: usize,
        source: &PodCertificateProjection,
    ) -> Result<PemFiles, VolumeError> {
        let (context, uid) = (&self.context, pod::uid(&self.pod));
        let mut certificate = match context.certificates.take(uid, index) {
            Some(certificate) => certificate,
            None => {
                let (dir, source) = (context.volumes(&self.pod).path(volume), source.clone());
                let adopted = blocking(move || Certificate::adopt(&dir, &source)).await;
                adopted.map_err(|cause| VolumeError::node(volume, "read its certificate", cause))?
            }
        };

        let outcome = certificate.refresh(&*context.cluster, &self.pod, source, context.seam.now()).await;
        let files = certificate.files.clone();
        context.certificates.insert(uid, index, certificate);

        match (files, outcome) {
            // A failed renewal must neither take the certificate away nor stop the refresh of the pod's tokens.
            (Some(files), Err(error)) => {
                let message = format!("Cannot renew the certificate in volume {volume:?}: {error}");
                self.record_event(None, EventType::Warning, "CertificateOverdueForRefresh", message);
                Ok(files)
            }
            (None, Err(error)) => Err(VolumeError::refused(volume, error.to_string())),
            (files, Ok(())) => Ok(files.unwrap_or_default()),
        }
    }
}
