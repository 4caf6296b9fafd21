//! Restricts the issuing of credentials from the new keys while the old ones are still trusted.
//!
//! Any old credential may be the leaked one, so it must not buy a credential that outlasts the rotation. Only nodes, which
//! have no other way to renew, and the administrator's certificate from the new CA do. All others get credentials from the old
//! keys until the rotation is done.

use std::sync::Arc;

use api::requester::{MASTERS, NODES, Requester};
use api::signing::{self, RequestedCertificate, Signer};
use api::status::Status;
use rustls_pki_types::CertificateDer;
use serde_json::Value;

use super::{ActiveKeys, Keyring};
use crate::pki::{KeyFiles, Pki, Stage};
use crate::tls;
use crate::tokens::TokenSigner;

/// Key in [`Requester::extra`] of an administrator with a certificate from the new CA. Its value identifies the rotation.
const MARK: &str = "bireme.dev/rotation";
/// Start of all refusals.
const ROTATING: &str = "the cluster's CAs are being rotated, and until `bireme certs rotate --finish`";

/// Whether a user claims to be an administrator with a certificate from the new CA.
pub(crate) fn is_marked(requester: &Requester) -> bool {
    requester.extra.contains_key(MARK)
}

impl Keyring {
    /// Marks the user of a certificate if that is the administrator's from the new CA.
    pub(crate) fn mark(&self, requester: Requester, certificate: &CertificateDer<'_>) -> Requester {
        let keys = &self.active().keys;
        let new_authority = keys.new_from(Stage::Trust).clients.certificate();
        let is_new = || tls::is_client_of(certificate, new_authority, self.settings.seam.now());
        if keys.rotation().is_none() || !requester.in_group(MASTERS) || !is_new() {
            return requester;
        }
        let mut extra = (*requester.extra).clone();
        extra.insert(MARK.to_owned(), vec![keys.status().id.clone()]);
        requester.with("", extra)
    }

    /// Refuses to impersonate those who get new credentials.
    pub(crate) fn check_impersonation(&self, impersonated: &Requester) -> Result<(), Status> {
        if (impersonated.in_group(NODES) || is_marked(impersonated)) && self.is_rotating() {
            return Err(Status::new(403, "Forbidden", format!("{ROTATING} this user cannot be impersonated")));
        }
        Ok(())
    }

    /// The keys for a new member or a full backup.
    pub(crate) fn export(&self) -> Result<KeyFiles, Status> {
        let refusal = || Status::new(409, "Conflict", format!("{ROTATING} its keys cannot be downloaded"));
        self.active().keys.exportable_files().cloned().ok_or_else(refusal)
    }
}

impl ActiveKeys {
    fn is_new_administrator(&self, requester: &Requester) -> bool {
        requester.extra.get(MARK).is_some_and(|ids| ids.contains(&self.keys.status().id))
    }

    /// The key that signs the tokens that this user requests.
    pub(crate) fn token_signer(&self, requester: &Requester) -> &TokenSigner {
        let gets_new = requester.node().is_some() || self.is_new_administrator(requester);
        if gets_new { &self.tokens.newest } else { &self.tokens.current }
    }

    /// The keys that sign a CertificateSigningRequest that this user approves.
    ///
    /// # Errors
    /// The reason why it is not signed.
    pub(crate) fn certificate_issuer(
        &self,
        request: &Value,
        requested: &RequestedCertificate,
        approver: &Requester,
    ) -> Result<&Arc<Pki>, String> {
        if self.keys.rotation().is_none() {
            return Ok(self.keys.current());
        }

        let is_own_request = request["spec"]["username"] == requested.user.as_str()
            && api::json::items(request, "/spec/groups").iter().any(|group| group == NODES);
        let is_renewal = is_own_request
            && Signer::of(request) != Some(Signer::Client)
            && signing::auto_approval_reason(request).is_some();
        if is_renewal || self.is_new_administrator(approver) {
            let signer = api::json::text(request, "/spec/signerName");
            tracing::info!(user = %requested.user, signer, "issuing a certificate during a rotation");
            return Ok(self.keys.new_from(Stage::Issue));
        }

        // An old certificate of a node could be exchanged for a new one.
        match requested.groups.iter().any(|group| group == NODES) {
            true => Err(format!("{ROTATING} only a node itself can request its certificate")),
            false => Ok(self.keys.current()),
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use rcgen::{CertificateParams, DnType, KeyPair};
    use serde_json::json;

    use super::*;
    use crate::keyring::CertificateSettings;
    use crate::pki::{KeySet, Rotation};

    /// A request of a user in a group, for a certificate with a user and a group.
    fn signing_request(signer: &str, requester: (&str, &str), subject: (&str, &str)) -> Value {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, subject.0);
        params.distinguished_name.push(DnType::OrganizationName, subject.1);
        let pem = params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        json!({"spec": {
            "request": STANDARD.encode(pem), "signerName": format!("kubernetes.io/{signer}"),
            "usages": ["digital signature", "client auth"], "username": requester.0, "groups": [requester.1],
        }})
    }

    #[test]
    fn only_nodes_and_the_new_administrator_get_certificates_from_the_new_ca() {
        let (dir, seam) = (tempfile::tempdir().unwrap(), seam::Seam::real());
        let rotation = Rotation::generate(seam.now()).unwrap().at(Stage::Issue);
        let id = rotation.status().id;
        let keys = KeySet::open(dir.path(), seam.now()).unwrap().with_rotation(rotation, seam.now()).unwrap();
        let settings = CertificateSettings {
            seam,
            dir: dir.path().into(),
            names: Vec::new(),
            addresses: Vec::new(),
            token_algorithms: vec![crate::TokenAlgorithm::Es256],
        };
        let active = settings.derive(keys).unwrap();

        let (admin, node, jane) = (("admin", MASTERS), ("system:node:a", NODES), ("jane", "team"));
        let (client, kubelet) = ("kube-apiserver-client", "kube-apiserver-client-kubelet");
        for (signer, requester, subject, mark, expected) in [
            (kubelet, node, node, "", "new"),
            (kubelet, admin, node, "", "refused"),
            (kubelet, ("system:node:b", NODES), node, "", "refused"),
            (client, node, node, "", "refused"),
            (client, admin, jane, "", "old"),
            (client, admin, jane, "an earlier rotation", "old"),
            (client, admin, jane, &id, "new"),
        ] {
            let request = signing_request(signer, requester, subject);
            let approver = Requester::new("admin", &[MASTERS]).with("", [(MARK.into(), vec![mark.into()])].into());
            let outcome =
                match active.certificate_issuer(&request, &RequestedCertificate::of(&request).unwrap(), &approver) {
                    Ok(issuer) if Arc::ptr_eq(issuer, active.keys.current()) => "old",
                    Ok(_) => "new",
                    Err(_) => "refused",
                };
            assert_eq!(outcome, expected, "{signer} {requester:?} {subject:?} {mark}");
        }
    }
}
