//! Access to the node's images (KEP-2535): an image that was pulled with a pod's secret is for pods that have an
//! equivalent secret; for any other pod, the registry must allow the pull first. Images that were there before, or were
//! pulled without a secret, are for all pods. A copy of an image is as private as the original.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use node_client::required_file;
use parking_lot::Mutex;
use runtime_contract::runfile::{self, RunFileError};
use runtime_contract::{Credentials, Image, ImageLineage};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std_ext::CollectBTree;

/// Remembered secrets per image, as in the kubelet. A pod with another one asks the registry.
const SECRETS_MAX: usize = 100;

/// A secret or ServiceAccount with which an image was pulled. It stays the same when its content is renewed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PullSecret {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    /// Hash of its credentials. The same credentials in another secret give access to the same images.
    pub(crate) hash: String,
}

impl PullSecret {
    /// The secret with its credentials for an image.
    pub(crate) fn new(namespace: &str, name: &str, uid: &str, credentials: &Credentials) -> Self {
        let mut hash = Sha256::new();
        for part in [&credentials.username, &credentials.password] {
            hash.update(part.len().to_le_bytes());
            hash.update(part);
        }
        let hash = hex::encode(hash.finalize());
        Self { namespace: namespace.to_owned(), name: name.to_owned(), uid: uid.to_owned(), hash }
    }

    /// A ServiceAccount whose token was exchanged for credentials. It is equivalent only to itself, because no secret has
    /// a slash in its name or hash.
    pub(crate) fn of_service_account(metadata: &ObjectMeta) -> Self {
        let [namespace, name, uid] =
            [&metadata.namespace, &metadata.name, &metadata.uid].map(|field| field.clone().unwrap_or_default());
        Self { hash: format!("{namespace}/{name}/{uid}"), namespace, name: format!("serviceaccount/{name}"), uid }
    }

    /// Whether two secrets are the same, or have the same credentials.
    fn is_equivalent(&self, other: &Self) -> bool {
        let identity = |secret: &Self| (secret.namespace.clone(), secret.name.clone(), secret.uid.clone());
        self.hash == other.hash || identity(self) == identity(other)
    }
}

/// Pods that may use an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ImageAccess {
    everybody: bool,
    secrets: BTreeSet<PullSecret>,
}

impl ImageAccess {
    fn allows(&self, secrets: &[PullSecret]) -> bool {
        self.everybody || secrets.iter().any(|secret| self.secrets.iter().any(|known| known.is_equivalent(secret)))
    }
}

/// The stored records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PullRecords {
    /// References that are being pulled, with the number of pulls: the image is not for all pods until its pull has
    /// ended.
    coming: BTreeMap<String, u32>,
    /// Access by [`Image::id`].
    pulled: BTreeMap<String, ImageAccess>,
}

impl PullRecords {
    fn may_use(&self, image: &Image, lineage: &ImageLineage, secrets: &[PullSecret]) -> bool {
        let allows = |id: &String| self.pulled.get(id).map(|access| access.allows(secrets));
        allows(&image.id).unwrap_or_else(|| match lineage {
            ImageLineage::Independent => !self.coming.contains_key(&image.reference),
            ImageLineage::DockerOnly => false,
            ImageLineage::CopyOf(sources) => sources.iter().any(|source| allows(source).unwrap_or(true)),
        })
    }

    fn record_pulled(&mut self, image: &Image, secret: Option<PullSecret>) {
        let access = self.pulled.entry(image.id.clone()).or_default();
        match secret {
            None => access.everybody = true,
            Some(secret) => {
                access.secrets.retain(|other| (&other.namespace, &other.name) != (&secret.namespace, &secret.name));
                if access.secrets.len() < SECRETS_MAX {
                    access.secrets.insert(secret);
                }
            }
        }
    }

    fn clear_intent(&mut self, reference: &str) {
        if let Some(pulls) = self.coming.get_mut(reference) {
            *pulls = pulls.saturating_sub(1);
            if *pulls == 0 {
                self.coming.remove(reference);
            }
        }
    }
}

/// Decides which pods may use an image without asking its registry.
#[derive(Debug)]
pub(crate) struct ImageAccessControl {
    file: PathBuf,
    records: Mutex<PullRecords>,
}

impl ImageAccessControl {
    /// Reads the records of an earlier agent. Images whose pull it did not finish need the registry's consent, and so
    /// do all images if the file is unreadable or was lost.
    pub(crate) fn open(file: PathBuf, images: &[Image]) -> Self {
        let (mut records, is_known) = match runfile::read::<PullRecords>(&file) {
            Ok(Some(records)) => {
                required_file::require(&file);
                (records, true)
            }
            Ok(None) if required_file::is_required(&file) => {
                let file = file.display();
                tracing::error!(%file, "the record of who may use the images is missing; every pod will ask their registries");
                (PullRecords::default(), false)
            }
            Ok(None) => (PullRecords::default(), true),
            Err(error) => {
                tracing::error!(%error, "cannot read who may use the images; every pod will ask their registries");
                (PullRecords::default(), false)
            }
        };
        let unfinished = std::mem::take(&mut records.coming);
        for image in images.iter().filter(|image| !is_known || unfinished.contains_key(&image.reference)) {
            records.pulled.entry(image.id.clone()).or_default();
        }
        Self { file, records: Mutex::new(records) }
    }

    fn change(&self, change: impl FnOnce(&mut PullRecords)) -> Result<(), RunFileError> {
        let mut records = self.records.lock();
        let mut new = records.clone();
        change(&mut new);
        if new != *records {
            runfile::write_durably(&self.file, &new)?;
            required_file::require(&self.file);
            *records = new;
        }
        Ok(())
    }

    /// Whether a pod with these secrets may use an image.
    pub(crate) fn may_use(&self, image: &Image, lineage: &ImageLineage, secrets: &[PullSecret]) -> bool {
        self.records.lock().may_use(image, lineage, secrets)
    }

    /// Records that a pull begins.
    ///
    /// # Errors
    /// If the record cannot be written. The pull must not begin then.
    pub(crate) fn record_pull_intent(&self, reference: &str) -> Result<(), RunFileError> {
        self.change(|records| *records.coming.entry(reference.to_owned()).or_default() += 1)
    }

    /// Records the end of a pull: the image, and the secret that gave access to it, if any.
    ///
    /// # Errors
    /// If the record cannot be written. Every pod then needs the registry's consent.
    pub(crate) fn record_pull_result(
        &self,
        reference: &str,
        result: Option<(&Image, Option<PullSecret>)>,
    ) -> Result<(), RunFileError> {
        self.change(|records| {
            if let Some((image, secret)) = result {
                records.record_pulled(image, secret);
            }
            records.clear_intent(reference);
        })
    }

    /// Forgets removed images, unless a remaining one is derived from them.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn retain_images(
        &self,
        images: &[Image],
        lineage: impl Fn(&Image) -> ImageLineage,
    ) -> Result<(), RunFileError> {
        let sources = images.iter().flat_map(|image| lineage(image).sources().to_vec());
        let ids: BTreeSet<String> = images.iter().map(|image| image.id.clone()).chain(sources).collect_btree();
        self.change(|records| records.pulled.retain(|id, _| ids.contains(id)))
    }
}

#[cfg(test)]
mod tests {
    use runtime_contract::ImageLineage::Independent;

    use super::*;

    fn secret(name: &str, uid: &str, password: &str) -> PullSecret {
        let credentials = Credentials { username: "u".to_owned(), password: password.to_owned() };
        PullSecret::new("ns", name, uid, &credentials)
    }

    #[test]
    fn an_image_is_for_pods_that_can_pull_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("images.json");
        let (image, public) = (crate::fake::image("r/private"), crate::fake::image("r/public"));
        let accesses = ImageAccessControl::open(file.clone(), &[]);
        assert!(accesses.may_use(&image, &Independent, &[]), "an image that was there before is for all pods");
        accesses.record_pull_intent("r/private").unwrap();
        assert!(!accesses.may_use(&image, &Independent, &[]), "the pull has not ended yet");
        accesses.record_pull_result("r/private", Some((&image, Some(secret("a", "1", "p"))))).unwrap();
        accesses.record_pull_intent("r/public").unwrap();
        accesses.record_pull_result("r/public", Some((&public, None))).unwrap();
        let accesses = ImageAccessControl::open(file, &[]);
        assert!(accesses.may_use(&public, &Independent, &[]));
        assert!(!accesses.may_use(&image, &Independent, &[]));
        assert!(
            !accesses.may_use(&image, &Independent, &[secret("a", "2", "other")]),
            "another secret of the same name"
        );
        assert!(accesses.may_use(&image, &Independent, &[secret("a", "1", "renewed")]), "the same secret");
        assert!(accesses.may_use(&image, &Independent, &[secret("b", "3", "p")]), "the same credentials");
        accesses.retain_images(&[public], |_| Independent).unwrap();
        assert!(accesses.may_use(&image, &Independent, &[]), "a removed image that appears again without a pull");
    }

    #[test]
    fn a_derived_image_stays_private_after_its_source_is_collected() {
        let dir = tempfile::tempdir().unwrap();
        let accesses = ImageAccessControl::open(dir.path().join("images.json"), &[]);
        let (source, copy) = (crate::fake::image("r/private"), crate::fake::image("copy"));
        accesses.record_pull_result("r/private", Some((&source, Some(secret("a", "1", "p"))))).unwrap();

        let lineage = ImageLineage::CopyOf(vec![source.id]);
        accesses.retain_images(std::slice::from_ref(&copy), |_| lineage.clone()).unwrap();

        assert!(!accesses.may_use(&copy, &lineage, &[]));
        assert!(accesses.may_use(&copy, &lineage, &[secret("a", "1", "p")]));
    }

    #[test]
    fn an_unfinished_pull_gives_no_access() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("images.json");
        ImageAccessControl::open(file.clone(), &[]).record_pull_intent("r/private").unwrap();
        let image = crate::fake::image("r/private");
        let accesses = ImageAccessControl::open(file.clone(), std::slice::from_ref(&image));
        assert!(!accesses.may_use(&image, &Independent, &[]));
        std::fs::write(&file, "damaged").unwrap();
        assert!(!ImageAccessControl::open(file.clone(), std::slice::from_ref(&image)).may_use(
            &image,
            &Independent,
            &[]
        ));
        std::fs::remove_file(&file).unwrap();
        assert!(!ImageAccessControl::open(file, std::slice::from_ref(&image)).may_use(&image, &Independent, &[]));
    }
}
