//! Certificates for registries in the directories of Docker and Podman (containers-certs.d(5)).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use std_ext::CollectBTree;

use super::{ClientConfig, HostSettings};
use crate::reference::Reference;

impl ClientConfig {
    /// Settings for commands that have no configuration file: the certificates that Docker and Podman use for the
    /// registry, if there are any.
    #[must_use]
    pub fn with_certificates_of_docker(reference: &Reference, variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let dir = |name: &str| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let config = dir("XDG_CONFIG_HOME").or_else(|| dir("HOME").map(|home| home.join(".config")));
        let own = config.map(|dir| dir.join("containers/certs.d"));
        let shared = ["/etc/containers/certs.d", "/etc/docker/certs.d"].map(PathBuf::from);
        let registry = reference.registry();
        let settings = own.into_iter().chain(shared).find_map(|dir| settings_in(&dir.join(registry)));
        Self {
            registries: settings
                .map(|settings| (registry.to_owned(), settings))
                .into_iter()
                .collect_btree::<BTreeMap<_, _>>(),
        }
    }
}

/// Reads which certificates a directory has: authorities (`*.crt`), and a client certificate (`*.cert` with `*.key`).
fn settings_in(dir: &Path) -> Option<HostSettings> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(dir).ok()?.filter_map(|entry| Some(entry.ok()?.path())).collect();
    files.sort();
    let has = |extension: &str| files.iter().find(|file| file.extension().is_some_and(|found| found == extension));
    let cert_file = has("cert").cloned();
    let key_file = cert_file.as_ref().map(|certificate| certificate.with_extension("key"));
    let ca_file = has("crt").map(|_| dir.to_owned());
    (ca_file.is_some() || cert_file.is_some()).then(|| HostSettings {
        ca_file,
        cert_file,
        key_file,
        ..HostSettings::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_found_by_host_and_port() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("containers/certs.d/r.example.com:5000");
        std::fs::create_dir_all(&dir).unwrap();
        for name in ["1.crt", "2.crt"] {
            let identity = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
            std::fs::write(dir.join(name), identity.cert.pem().trim()).unwrap();
            std::fs::write(dir.join("client.cert"), identity.cert.pem()).unwrap();
            std::fs::write(dir.join("client.key"), identity.signing_key.serialize_pem()).unwrap();
        }
        let find = |reference: &str| {
            let reference = reference.parse().unwrap();
            ClientConfig::with_certificates_of_docker(&reference, |name| {
                (name == "XDG_CONFIG_HOME").then(|| home.path().into())
            })
        };
        let settings = find("r.example.com:5000/a").registries.remove("r.example.com:5000").unwrap();
        assert_eq!(settings.ca_certificates().unwrap().len(), 2);
        assert!(settings.identity().unwrap().is_some());
        assert_eq!(find("r.example.com/a"), ClientConfig::default());
    }
}
