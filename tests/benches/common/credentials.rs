//! Keys and certificates for a kube-apiserver, and a kubeconfig of its administrator.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};

/// Paths of the files that a server is started with.
pub(crate) struct Credentials {
    /// Certificate authority of clients.
    pub(crate) authority: PathBuf,
    /// The server's certificate.
    pub(crate) certificate: PathBuf,
    /// The server's private key, which also signs tokens of service accounts; none is used here.
    pub(crate) key: PathBuf,
    /// Public key of [`Self::key`].
    pub(crate) public: PathBuf,
    /// Kubeconfig with the server's address and an administrator's certificate.
    pub(crate) kubeconfig: PathBuf,
}

impl Credentials {
    /// Creates all files in a folder.
    pub(crate) fn create(folder: &Path, address: SocketAddr) -> anyhow::Result<Self> {
        let folder = folder.join("credentials");
        fs::create_dir(&folder)?;
        let write = |name: &str, text: String| -> anyhow::Result<PathBuf> {
            let file = folder.join(name);
            fs::write(&file, text)?;
            Ok(file)
        };
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "bench");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let authority = write("authority.pem", params.self_signed(&key)?.pem())?;
        let issuer = Issuer::new(params, key);

        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new([address.ip().to_string()])?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let certificate = write("server.pem", params.signed_by(&key, &issuer)?.pem())?;
        let public = write("server.pub", key.public_key_pem())?;
        let server = write("server.key", key.serialize_pem())?;

        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "bench");
        params.distinguished_name.push(DnType::OrganizationName, "system:masters");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let client = write("client.pem", params.signed_by(&key, &issuer)?.pem())?;
        let client_key = write("client.key", key.serialize_pem())?;
        let kubeconfig = serde_json::json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "bench",
            "clusters": [{"name": "bench",
                "cluster": {"server": format!("https://{address}"), "certificate-authority": authority}}],
            "users": [{"name": "bench", "user": {"client-certificate": client, "client-key": client_key}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
        });
        let kubeconfig = write("kubeconfig", kubeconfig.to_string())?;
        Ok(Self { authority, certificate, key: server, public, kubeconfig })
    }
}
