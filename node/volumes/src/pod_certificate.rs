//! The key and certificate of a `podCertificate` source.
//!
//! Each preparation of the pod's volumes advances the source's request: every few seconds until the pod has a certificate,
//! and every minute from then on. The API leaves at least ten minutes for a renewal.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use api::{json, pem};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto::pod_key::{KeyError, PodKey};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Pod, PodCertificateProjection};
use node_client::cluster::{Cluster, ClusterError};
use parking_lot::Mutex;
use seam::{Timestamp, blocking};
use serde_json::{Value, json};
use std_ext::CollectBTree;

/// Time for which a signer may leave a renewal unanswered without a warning, in seconds.
const RENEWAL_GRACE_SECONDS: i64 = 5 * 60;

/// A certificate that is due but was not issued.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// No private key could be generated.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A request to the API has failed.
    #[error(transparent)]
    Api(#[from] ClusterError),
    /// The signer of this name has not answered yet.
    #[error("credential bundle is not issued yet: waiting for signer {0:?} to answer the pod's PodCertificateRequest")]
    Pending(String),
    /// The request was denied, or has failed.
    #[error(
        "PodCertificateRequest {request} is {state} ({reason}: {message}); delete it to request the certificate again"
    )]
    Refused {
        /// Name of the PodCertificateRequest.
        request: String,
        /// Type of its condition.
        state: String,
        /// Reason of that condition.
        reason: String,
        /// Message of that condition.
        message: String,
    },
}

/// PEM texts by their path in a volume.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PemFiles(pub BTreeMap<String, String>);

impl std::fmt::Debug for PemFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Returns the paths of the credential bundle, the key and the certificate chain.
pub(crate) fn paths(source: &PodCertificateProjection) -> [Option<&str>; 3] {
    [&source.credential_bundle_path, &source.key_path, &source.certificate_chain_path]
        .map(|path| path.as_deref().filter(|path| !path.is_empty()))
}

/// The state of one source.
#[derive(Debug, Default)]
pub struct Certificate {
    /// The current key and certificate.
    pub files: Option<PemFiles>,
    /// Time from which the next certificate is due.
    refresh_at: Option<Timestamp>,
    /// Key of the next certificate. It outlives failed requests, because RSA keys are expensive.
    next_key: Option<PodKey>,
    /// Name of the PodCertificateRequest for that key.
    request: Option<String>,
}

impl Certificate {
    /// Continues with the files that an earlier agent wrote to a volume, if any. Their renewal is due at once.
    pub fn adopt(dir: &Path, source: &PodCertificateProjection) -> io::Result<Self> {
        let read = |path: &str| fs::read_to_string(dir.join(path)).map(|text| (path.to_owned(), text));
        match paths(source).into_iter().flatten().map(read).collect::<io::Result<_>>() {
            Ok(files) => Ok(Self { files: Some(PemFiles(files)), ..Self::default() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// Requests a certificate if one is due, or collects the signer's answer.
    ///
    /// # Errors
    /// If there is no certificate yet, or its renewal has failed or is overdue. The current files are kept.
    pub fn refresh<'a>(
        &'a mut self,
        cluster: &'a dyn Cluster,
        pod: &'a Pod,
        source: &'a PodCertificateProjection,
        now: Timestamp,
    ) -> BoxFuture<'a, Result<(), CertificateError>> {
        Box::pin(async move {
            let overdue = now.as_second() - self.refresh_at.get_or_insert(now).as_second();
            if self.files.is_some() && overdue < 0 {
                return Ok(());
            }

            let key = match self.next_key.take() {
                Some(key) => key,
                None => {
                    let key_type = source.key_type.clone();
                    blocking(move || PodKey::generate(&key_type)).await?
                }
            };
            let key = self.next_key.insert(key);

            let request = match &self.request {
                Some(name) => cluster.certificate_request(pod, name).await?,
                None => None,
            };
            match request {
                // Whoever can create requests could have replaced ours with one for another key.
                Some(request) if request["spec"]["stubPKCS10Request"] == STANDARD.encode(&key.request_der) => {
                    if let Some(issued) = Self::from_answer(&request, key, source)? {
                        *self = issued;
                        return Ok(());
                    }
                }
                _ => self.request = Some(cluster.request_certificate(pod, request_spec(source, key)).await?),
            }

            let can_wait = self.files.is_some() && overdue < RENEWAL_GRACE_SECONDS;
            if can_wait { Ok(()) } else { Err(CertificateError::Pending(source.signer_name.clone())) }
        })
    }

    /// Returns the certificate that a signer has issued, or `None` if it has not answered.
    fn from_answer(
        request: &Value,
        key: &PodKey,
        source: &PodCertificateProjection,
    ) -> Result<Option<Self>, CertificateError> {
        let Some(condition) = json::items(request, "/status/conditions").first() else { return Ok(None) };
        let [state, reason, message] =
            ["/type", "/reason", "/message"].map(|field| json::text(condition, field).to_owned());
        if state != "Issued" {
            let request = json::text(request, "/metadata/name").to_owned();
            return Err(CertificateError::Refused { request, state, reason, message });
        }

        let key = pem::encode("PRIVATE KEY", &key.private_der);
        let chain: String = pem::certificates(json::text(request, "/status/certificateChain")).collect();
        let files = paths(source).into_iter().zip([format!("{key}{chain}"), key, chain]);
        Ok(Some(Self {
            files: Some(PemFiles(files.filter_map(|(path, text)| Some((path?.to_owned(), text))).collect_btree())),
            refresh_at: api::time::at(request, "/status/beginRefreshAt"),
            ..Self::default()
        }))
    }
}

/// Returns the spec of a PodCertificateRequest, without the pod's identity.
fn request_spec(source: &PodCertificateProjection, key: &PodKey) -> Value {
    json!({
        "signerName": source.signer_name,
        "maxExpirationSeconds": source.max_expiration_seconds,
        "unverifiedUserAnnotations": source.user_annotations,
        "stubPKCS10Request": STANDARD.encode(&key.request_der),
    })
}

/// The certificates of all pods, by the pod's uid and the index of the source.
#[derive(Debug, Default)]
pub struct PodCertificates(Mutex<BTreeMap<(String, usize), Certificate>>);

impl PodCertificates {
    /// Removes a certificate in order to refresh it. Only one step at a time prepares the volumes of a pod.
    pub fn take(&self, uid: &str, index: usize) -> Option<Certificate> {
        self.0.lock().remove(&(uid.to_owned(), index))
    }

    /// Keeps a certificate until its next refresh.
    pub fn insert(&self, uid: &str, index: usize, certificate: Certificate) {
        self.0.lock().insert((uid.to_owned(), index), certificate);
    }

    /// Forgets the keys of a pod.
    pub fn forget(&self, uid: &str) {
        self.0.lock().retain(|(owner, _), _| owner != uid);
    }
}

#[cfg(test)]
mod tests {
    use node_client::test_support::FakeCluster;

    use super::*;

    #[tokio::test]
    async fn a_certificate_is_kept_until_its_renewal_is_issued() {
        let cluster = FakeCluster::default();
        let source = json!({ "signerName": "a.b/c", "keyType": "ED25519", "keyPath": "key" });
        let source: PodCertificateProjection = serde_json::from_value(source).unwrap();
        let at = |seconds| Timestamp::from_second(seconds).unwrap();
        let requests = || cluster.certificate_requests.lock();
        let answer = |state: &str| {
            let status = json!({ "conditions": [{ "type": state }], "beginRefreshAt": api::time::format(at(1000)) });
            requests().last_mut().unwrap()["status"] = status;
        };
        let mut certificate = Certificate::default();
        let mut refresh = async |now| {
            let outcome = certificate.refresh(&cluster, &Pod::default(), &source, at(now)).await;
            (outcome.is_ok(), certificate.files.clone(), requests().len())
        };

        assert_eq!(refresh(0).await, (false, None, 1));
        assert_eq!(refresh(1).await, (false, None, 1));
        answer("Issued");
        let (_, first, _) = refresh(2).await;
        assert!(first.is_some());
        assert_eq!(refresh(999).await, (true, first.clone(), 1));

        assert_eq!(refresh(1000).await, (true, first.clone(), 2));
        assert_eq!(refresh(1300).await, (false, first.clone(), 2), "the signer is late");
        answer("Denied");
        assert_eq!(refresh(1301).await, (false, first.clone(), 2));
        requests().clear();
        assert_eq!(refresh(1900).await, (false, first.clone(), 1), "a deleted request is repeated");

        answer("Issued");
        let (is_ok, second, _) = refresh(1901).await;
        assert!(is_ok && second.is_some() && second != first);
    }
}
