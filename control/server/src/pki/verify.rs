//! Checks the keys of an existing cluster before they are used, so that none is silently replaced by a new one.

use std::fs;
use std::io;
use std::path::Path;

use rcgen::KeyPair;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::{AUTHORITIES, PkiError, Rotation, SERVICE_ACCOUNT, Stage};

/// Checks that all shared keys are intact. A damaged serving certificate is removed, so that a new one is issued.
///
/// # Errors
/// [`PkiError::Unusable`] for the first shared file that is missing or damaged.
pub fn verify(dir: &Path) -> Result<(), PkiError> {
    Rotation::recover(dir)?;
    verify_shared(dir)?;

    match verify_pair(dir, "server") {
        Err(PkiError::Unusable { path, problem }) => {
            tracing::info!(path = %path.display(), problem, "issuing a new serving certificate");
            ["server.crt", "server.key"].into_iter().try_for_each(|name| remove(&dir.join(name)))
        }
        result => result,
    }
}

/// Checks that all shared keys are intact, and changes nothing.
///
/// # Errors
/// [`PkiError::Unusable`] for the first file that is missing or damaged.
pub fn verify_shared(dir: &Path) -> Result<(), PkiError> {
    // The next start replaces all files with those of the finished rotation.
    if Rotation::read(dir)?.is_some_and(|rotation| rotation.stage == Stage::Done) {
        return Ok(());
    }
    read_key(&dir.join(SERVICE_ACCOUNT))?;
    AUTHORITIES.into_iter().try_for_each(|name| verify_pair(dir, &format!("{name}-ca")))
}

fn verify_pair(dir: &Path, stem: &str) -> Result<(), PkiError> {
    let key = read_key(&dir.join(format!("{stem}.key")))?;
    let path = dir.join(format!("{stem}.crt"));
    let invalid = || unusable(&path, "is not a valid certificate");

    let der = CertificateDer::from_pem_slice(&read(&path)?).map_err(|_| invalid())?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).map_err(|_| invalid())?;
    if *certificate.public_key().subject_public_key.data != *key.public_key_raw() {
        return Err(unusable(&path, "does not match its key"));
    }
    Ok(())
}

fn read_key(path: &Path) -> Result<KeyPair, PkiError> {
    KeyPair::from_pem(&String::from_utf8_lossy(&read(path)?)).map_err(|_| unusable(path, "is not a valid key"))
}

fn read(path: &Path) -> Result<Vec<u8>, PkiError> {
    fs::read(path).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => unusable(path, "is missing"),
        _ => PkiError::File { operation: "read", path: path.into(), source },
    })
}

pub(super) fn remove(path: &Path) -> Result<(), PkiError> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(PkiError::File { operation: "remove", path: path.into(), source })
        }
        _ => Ok(()),
    }
}

pub(super) fn unusable(path: &Path, problem: &'static str) -> PkiError {
    PkiError::Unusable { path: path.into(), problem }
}
