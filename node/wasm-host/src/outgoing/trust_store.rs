//! The CAs that a container trusts: those in its own files if it has any, otherwise those of the node.
//!
//! As with OpenSSL, there is one bundle and a list of directories, and each variable replaces only its own default.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crypto::tls::{TrustRoots, system_certificates};
use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use std_ext::CollectBTree;
use wasm_types::Preopen;

use crate::files::{list_container_directory, read_container_file};

const DEFAULT_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";
const DEFAULT_DIRECTORY: &str = "/etc/ssl/certs";

/// Maximum size of a bundle, and of all files of a directory together, in bytes. Mozilla's bundle has 220 KiB.
const MAX_SIZE: u64 = 4 << 20;

/// CAs of the node, shared by all guests of a process.
static NODE_CAS: OnceLock<TrustRoots> = OnceLock::new();

/// Locations of a container's CAs.
#[derive(Clone, Debug)]
pub(super) struct TrustStore {
    /// `SSL_CERT_FILE`.
    bundle: Option<PathBuf>,
    /// `SSL_CERT_DIR`.
    directories: Vec<PathBuf>,
    preopens: Vec<Preopen>,
}

/// A bundle or directory of CAs that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot read CA certificates from {}: {cause}; TLS connections fail until the container has PEM certificates there", path.display())]
pub(super) struct TrustStoreError {
    path: PathBuf,
    #[source]
    cause: io::Error,
}

/// Certificates in DER. A directory often has the same ones under several names.
type Certificates = BTreeSet<Vec<u8>>;

impl TrustStore {
    pub(super) fn new(env: &[(String, String)], preopens: &[Preopen]) -> Self {
        let variable = |name: &str| env.iter().rfind(|(key, _)| key == name).map_or("", |(_, value)| value.as_str());
        let path = |path: &str| (!path.is_empty()).then(|| Path::new("/").join(variable("PWD")).join(path));
        Self {
            bundle: path(variable("SSL_CERT_FILE")),
            directories: variable("SSL_CERT_DIR").split(':').filter_map(path).collect(),
            preopens: preopens.to_vec(),
        }
    }

    /// Reads the CAs in another thread.
    pub(super) async fn load(&self) -> Result<TrustRoots, Box<dyn std::error::Error + Send + Sync>> {
        let has_own_sources = self.bundle.is_some() || !self.directories.is_empty() || !self.preopens.is_empty();
        if let Some(roots) = NODE_CAS.get().filter(|_| !has_own_sources) {
            return Ok(roots.clone());
        }

        let store = self.clone();
        let reading = tokio::task::spawn_blocking(move || store.read().map(|own| own.unwrap_or_else(node_cas)));
        Ok(reading.await??)
    }

    /// Reads the container's own CAs; `None` if it has none.
    fn read(&self) -> Result<Option<TrustRoots>, TrustStoreError> {
        let failed = |path: &Path, cause| TrustStoreError { path: path.to_owned(), cause };

        let bundle = self.bundle.as_deref().unwrap_or(Path::new(DEFAULT_BUNDLE));
        let mut certificates = match self.read_bundle(bundle) {
            Err(error) if self.bundle.is_none() && is_absent(&error) => Certificates::new(),
            result => result.map_err(|cause| failed(bundle, cause))?,
        };

        if self.directories.is_empty() {
            let directory = Path::new(DEFAULT_DIRECTORY);
            match self.read_directory(directory) {
                Err(error) if is_absent(&error) => {}
                result => certificates.extend(result.map_err(|cause| failed(directory, cause))?),
            }
        }
        for directory in &self.directories {
            let result = self.read_directory(directory).and_then(require_some);
            certificates.extend(result.map_err(|cause| failed(directory, cause))?);
        }

        let roots = TrustRoots::new(certificates.into_iter().map(CertificateDer::from));
        Ok((!roots.anchors().is_empty()).then_some(roots))
    }

    fn read_bundle(&self, path: &Path) -> io::Result<Certificates> {
        require_some(parse_pem(&read_container_file(&self.preopens, path, MAX_SIZE)?))
    }

    fn read_directory(&self, path: &Path) -> io::Result<Certificates> {
        let mut certificates = Certificates::new();
        let mut remaining = MAX_SIZE;
        for name in list_container_directory(&self.preopens, path)? {
            match read_container_file(&self.preopens, &path.join(name), remaining) {
                Ok(text) => {
                    remaining -= text.len() as u64;
                    certificates.extend(parse_pem(&text));
                }
                // Subdirectories, such as `..data` in a ConfigMap's volume, and dangling links.
                Err(error) if is_absent(&error) || error.kind() == io::ErrorKind::IsADirectory => {}
                Err(error) => return Err(error),
            }
        }
        Ok(certificates)
    }
}

/// Returns the valid certificates in a PEM file.
fn parse_pem(text: &[u8]) -> Certificates {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let certificates = CertificateDer::pem_slice_iter(text).map_while(Result::ok);
    let valid = certificates.filter(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    valid.map(|certificate| certificate.to_vec()).collect_btree()
}

fn require_some(certificates: Certificates) -> io::Result<Certificates> {
    if certificates.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it contains no certificate"));
    }
    Ok(certificates)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Returns the CAs of the worker's own file system. The first call blocks.
pub(super) fn node_cas() -> TrustRoots {
    NODE_CAS.get_or_init(|| TrustRoots::new(system_certificates())).clone()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    /// Returns a directory with a different certificate in each of these files.
    fn directory_with(files: &[&str]) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        for file in files {
            let path = directory.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem()).unwrap();
        }
        directory
    }

    /// Returns the number of a container's own CAs if it has this directory at `mount`.
    fn count(directory: &TempDir, mount: &str, env: &[(&str, &str)]) -> Result<Option<usize>, String> {
        let env: Vec<_> = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let preopens = [Preopen { host: directory.path().to_owned(), guest: mount.to_owned(), read_only: true }];
        let roots = TrustStore::new(&env, &preopens).read().map_err(|error| error.to_string())?;
        Ok(roots.map(|roots| roots.anchors().len()))
    }

    #[test]
    fn default_locations_are_read_if_the_container_has_them() {
        assert_eq!(count(&directory_with(&["etc/ssl/certs/ca-certificates.crt"]), "/", &[]), Ok(Some(1)));
        let volume = directory_with(&["ca-certificates.crt", "..data/ca.crt", "other.pem"]);
        assert_eq!(count(&volume, "/etc/ssl/certs", &[]), Ok(Some(2)));
        assert_eq!(count(&volume, "/data", &[]), Ok(None));
        assert_eq!(count(&volume, "/", &[("SSL_CERT_FILE", ""), ("SSL_CERT_DIR", "")]), Ok(None));
    }

    #[test]
    fn each_variable_replaces_its_own_default() {
        let root = directory_with(&["etc/ssl/certs/ca-certificates.crt", "etc/ssl/certs/x", "a/1", "a/2", "b/1"]);
        assert_eq!(count(&root, "/", &[("SSL_CERT_FILE", "/a/1")]), Ok(Some(3)));
        assert_eq!(count(&root, "/", &[("SSL_CERT_DIR", "/a:/b")]), Ok(Some(4)));
        assert_eq!(count(&root, "/", &[("SSL_CERT_FILE", "1"), ("SSL_CERT_DIR", "/b"), ("PWD", "/a")]), Ok(Some(2)));
    }

    #[test]
    fn absolute_links_are_resolved_in_the_container() {
        let (root, node) = (directory_with(&["pki/ca.pem"]), directory_with(&["ca.pem"]));
        symlink("/pki/ca.pem", root.path().join("inside")).unwrap();
        symlink(node.path().join("ca.pem"), root.path().join("outside")).unwrap();
        assert_eq!(count(&root, "/", &[("SSL_CERT_FILE", "/inside")]), Ok(Some(1)));
        assert!(count(&root, "/", &[("SSL_CERT_FILE", "/outside")]).unwrap_err().contains("No such file"));
    }

    #[test]
    fn missing_and_empty_bundles_are_errors() {
        let volume = directory_with(&[]);
        std::fs::write(volume.path().join("ca-certificates.crt"), "not PEM").unwrap();
        let check = |mount, env: &[(&str, &str)], expected: &str| {
            let error = count(&volume, mount, env).unwrap_err();
            assert!(error.contains(expected), "{error}");
        };
        check("/etc/ssl/certs", &[], "/etc/ssl/certs/ca-certificates.crt: it contains no certificate");
        check("/ca", &[("SSL_CERT_DIR", "/ca")], "/ca: it contains no certificate");
        check("/ca", &[("SSL_CERT_DIR", "/other")], "/other: No such file");
        check("/ca", &[("SSL_CERT_FILE", "/ca/missing")], "/ca/missing: No such file");
    }
}
