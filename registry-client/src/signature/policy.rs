//! Which keys must have signed the images of which repositories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::PublicKey;
use crate::digest::Digest;
use crate::reference::Reference;

/// The scope of all repositories that have no rule of their own.
const ANY: &str = "*";

/// A policy as it is configured: rules by scope, which is a registry, a path in a registry, or `*`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(transparent)]
pub struct SignatureRules(BTreeMap<String, Rule>);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Rule {
    /// Files of public keys, any of which may have signed.
    key_files: Vec<PathBuf>,
    /// Exempts the scope from a wider rule.
    allow_unsigned: bool,
}

/// A rule that cannot be enforced.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The scope would match no repository.
    #[error(
        "{0:?} is not a valid scope: use \"*\", a registry such as docker.io, or a path such as ghcr.io/team, without a tag"
    )]
    Scope(String),
    /// Two scopes differ only in spelling.
    #[error("{0} has two rules: remove one")]
    Duplicate(String),
    /// The rule has neither keys nor an exemption, or both.
    #[error("{0}: set either keyFiles or allowUnsigned: true")]
    Rule(String),
    /// A key file cannot be read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// A key file has other content.
    #[error("{} is not a PEM file with one ECDSA P-256 public key: use the cosign.pub of `cosign generate-key-pair`", .0.display())]
    Key(PathBuf),
}

impl SignatureRules {
    /// Checks the rules, and reads their keys.
    ///
    /// # Errors
    /// For the first rule that cannot be enforced.
    pub fn load(&self) -> Result<SignaturePolicy, PolicyError> {
        let read_key = |path: &PathBuf| {
            let pem = std::fs::read_to_string(path).map_err(|error| PolicyError::Read(path.clone(), error))?;
            PublicKey::from_pem(&pem).ok_or_else(|| PolicyError::Key(path.clone()))
        };

        let mut scopes = BTreeMap::new();
        for (written, rule) in &self.0 {
            let scope = parse_scope(written).ok_or_else(|| PolicyError::Scope(written.clone()))?;
            if rule.key_files.is_empty() != rule.allow_unsigned {
                return Err(PolicyError::Rule(written.clone()));
            }
            let keys: Vec<PublicKey> = rule.key_files.iter().map(read_key).collect::<Result<_, _>>()?;
            if scopes.insert(scope.clone(), keys).is_some() {
                return Err(PolicyError::Duplicate(scope));
            }
        }
        Ok(SignaturePolicy(scopes))
    }
}

/// Trusted keys by scope. A scope without keys is exempt, and the default policy requires nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SignaturePolicy(BTreeMap<String, Vec<PublicKey>>);

impl SignaturePolicy {
    /// Whether no image needs a signature.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.values().all(Vec::is_empty)
    }

    /// Returns the keys of which one must have signed an image, by the most specific rule; `None` if it may be unsigned.
    #[must_use]
    pub fn required_keys(&self, reference: &Reference) -> Option<&[PublicKey]> {
        let name = format!("{}/{}", canonical_registry(reference.registry()), reference.repository());
        let scopes = std::iter::successors(Some(name.as_str()), |&scope| Some(scope.rsplit_once('/')?.0));
        let keys = scopes.chain([ANY]).find_map(|scope| self.0.get(scope))?;
        (!keys.is_empty()).then_some(keys.as_slice())
    }

    /// Whether an image may be used whose signatures by the keys with these fingerprints were verified earlier.
    #[must_use]
    pub fn accepts(&self, reference: &Reference, signers: &BTreeSet<Digest>) -> bool {
        self.required_keys(reference).is_none_or(|keys| keys.iter().any(|key| signers.contains(&key.fingerprint())))
    }
}

/// Returns a scope in the spelling in which it is compared; `None` unless it begins with a registry.
fn parse_scope(scope: &str) -> Option<String> {
    if scope == ANY {
        return Some(ANY.to_owned());
    }
    let (registry, path) = scope.split_at(scope.find('/').unwrap_or(scope.len()));
    let is_registry = registry == "localhost" || registry.contains(['.', ':']);
    let is_prefix = format!("{scope}/image").parse::<Reference>().is_ok();
    (is_registry && is_prefix).then(|| canonical_registry(registry) + path)
}

/// Maps the spellings of a registry to one, so that none of them avoids its rule.
fn canonical_registry(registry: &str) -> String {
    let registry = registry.to_ascii_lowercase();
    match registry.strip_suffix(":443").unwrap_or(&registry) {
        "index.docker.io" | "registry-1.docker.io" => "docker.io".to_owned(),
        other => other.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn load(rules: Value) -> Result<SignaturePolicy, PolicyError> {
        serde_json::from_value::<SignatureRules>(rules).unwrap().load()
    }

    fn key_file(folder: &tempfile::TempDir) -> PathBuf {
        let path = folder.path().join("cosign.pub");
        // As editors on Windows save it.
        let pem = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .unwrap()
            .public_key_pem()
            .replace('\n', "\r\n");
        std::fs::write(&path, format!("\u{feff}{pem}")).unwrap();
        path
    }

    #[test]
    fn the_most_specific_rule_applies_to_every_spelling() {
        let folder = tempfile::tempdir().unwrap();
        let (signed, open) = (json!({"keyFiles": [key_file(&folder)]}), json!({"allowUnsigned": true}));
        let rules = json!({"docker.io": signed, "docker.io/library": open, "r.example.com/shop": signed});
        let policy = load(rules).unwrap();
        for (reference, is_required) in [
            ("nginx", false),
            ("team/app", true),
            ("registry-1.docker.io/team/app", true),
            ("r.example.com/shop", true),
            ("R.example.com:443/shop/web:v1", true),
            ("r.example.com/shopping", false),
        ] {
            assert_eq!(policy.required_keys(&reference.parse().unwrap()).is_some(), is_required, "{reference}");
        }

        let (policy, reference) = (load(json!({"*": signed})).unwrap(), "app".parse().unwrap());
        let trusted = policy.required_keys(&reference).unwrap()[0].fingerprint();
        let signers = [Some(trusted), Some(Digest::of(b"a key that was removed")), None];
        assert_eq!(
            signers.map(|signer| policy.accepts(&reference, &signer.into_iter().collect())),
            [true, false, false]
        );
    }

    #[test]
    fn a_rule_that_cannot_be_enforced_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let signed = json!({"keyFiles": [key_file(&folder)]});
        for (rules, message) in [
            (json!({"nginx": signed}), "not a valid scope"),
            (json!({"ghcr.io/team/*": signed}), "not a valid scope"),
            (json!({"ghcr.io/team/": signed}), "not a valid scope"),
            (json!({"ghcr.io/app:v1": signed}), "not a valid scope"),
            (json!({"ghcr.io": signed, "ghcr.io:443": signed}), "two rules"),
            (json!({"*": {}}), "set either"),
            (json!({"*": {"keyFiles": ["absent.pub"]}}), "cannot read absent.pub"),
            (json!({"*": {"keyFiles": ["Cargo.toml"]}}), "is not a PEM file"),
        ] {
            let error = load(rules).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }
}
