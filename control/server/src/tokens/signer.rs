//! The key of service accounts, which signs their tokens.
//!
//! The stored key is an ES256 key. The RS256 key is derived from it, so every member, backup and rotation that has one also has
//! the other.

use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::jwt::{PublicKey, Token};

/// An algorithm that signs ServiceAccount tokens (RFC 7518).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum TokenAlgorithm {
    /// ECDSA on P-256.
    #[default]
    Es256,
    /// RSA with 2048 bits.
    Rs256,
}

/// Errors of the signing key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file is not PEM.
    #[error("cannot read the ServiceAccount signing key: {0}")]
    Pem(#[from] rustls_pki_types::pem::Error),
    /// The key has another type than ES256.
    #[error("the ServiceAccount signing key is not an ES256 key: {0}")]
    Unsupported(ring::error::KeyRejected),
    /// No RS256 key follows from it.
    #[error(
        "cannot derive an RS256 key from the ServiceAccount signing key: {0}; replace it with `bireme certs rotate`"
    )]
    Derive(#[from] crypto::rsa::DeriveError),
}

/// Signs and verifies service account tokens.
#[derive(Debug)]
pub(crate) struct TokenSigner {
    /// The algorithm of new tokens. Those of the other one are verified too.
    algorithm: TokenAlgorithm,
    secret: PrivatePkcs8KeyDer<'static>,
    es256: SigningKey<EcdsaKeyPair>,
    /// Derived at the start if it is configured, and otherwise for the first token that needs it.
    rs256: OnceLock<Option<SigningKey<RsaKeyPair>>>,
}

/// A private key, and the public key whose id is in the header of its tokens.
#[derive(Debug)]
struct SigningKey<K> {
    private: K,
    public: PublicKey,
}

impl TokenSigner {
    /// Reads a key, PKCS#8 in PEM. The first of the algorithms signs.
    pub(crate) fn of(pem: &str, algorithms: &[TokenAlgorithm]) -> Result<Self, KeyError> {
        let secret = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes())?;
        let random = SystemRandom::new();
        let private = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, secret.secret_pkcs8_der(), &random);
        let private = private.map_err(KeyError::Unsupported)?;
        let point = private.public_key().as_ref();
        let es256 = SigningKey { public: PublicKey::es256(&key_id(point), point), private };

        let needs_rs256 = algorithms.contains(&TokenAlgorithm::Rs256);
        let rs256 = if needs_rs256 { OnceLock::from(Some(derive_rs256(&secret)?)) } else { OnceLock::new() };
        Ok(Self { algorithm: algorithms.first().copied().unwrap_or_default(), secret, es256, rs256 })
    }

    fn rs256(&self) -> Option<&SigningKey<RsaKeyPair>> {
        let report = |error: &KeyError| tracing::warn!(%error, "cannot verify RS256 tokens of ServiceAccounts");
        self.rs256.get_or_init(|| derive_rs256(&self.secret).inspect_err(report).ok()).as_ref()
    }

    fn public_key(&self, algorithm: TokenAlgorithm) -> Option<&PublicKey> {
        match algorithm {
            TokenAlgorithm::Es256 => Some(&self.es256.public),
            TokenAlgorithm::Rs256 => self.rs256().map(|key| &key.public),
        }
    }

    /// The public key for the algorithm that a token names.
    pub(super) fn key_for(&self, token: &Token<'_>) -> Option<&PublicKey> {
        self.public_key(serde_json::from_value(token.algorithm().into()).ok()?)
    }

    /// The claims of a token, if this key has signed it.
    pub(super) fn verified_claims<'a>(&self, token: &'a Token<'_>) -> Option<&'a Value> {
        token.verified_claims(self.key_for(token)?)
    }

    /// Signs a token with these claims (RFC 7519); `None` if the system has no randomness.
    pub(crate) fn sign(&self, claims: &Value) -> Option<String> {
        let header = json!({"alg": self.algorithm, "kid": self.public_key(self.algorithm)?.id});
        let text = [header, claims.clone()].map(|json| URL_SAFE_NO_PAD.encode(json.to_string())).join(".");

        let random = SystemRandom::new();
        let signature = match self.algorithm {
            TokenAlgorithm::Es256 => self.es256.private.sign(&random, text.as_bytes()).ok()?.as_ref().to_vec(),
            TokenAlgorithm::Rs256 => {
                let key = &self.rs256()?.private;
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(&RSA_PKCS1_SHA256, &random, text.as_bytes(), &mut signature).ok()?;
                signature
            }
        };
        Some(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// The public key of an algorithm as a JSON Web Key (RFC 7517).
    pub(super) fn jwk(&self, algorithm: TokenAlgorithm) -> Option<Value> {
        let mut jwk = self.public_key(algorithm)?.to_jwk();
        jwk["alg"] = json!(algorithm);
        Some(jwk)
    }
}

fn derive_rs256(secret: &PrivatePkcs8KeyDer<'_>) -> Result<SigningKey<RsaKeyPair>, KeyError> {
    let private = crypto::rsa::derive_key(secret.secret_pkcs8_der())?;
    let PublicKeyComponents::<Vec<u8>> { n, e } = private.public().into();
    Ok(SigningKey { public: PublicKey::rsa(&key_id(private.public().as_ref()), n, e), private })
}

fn key_id(public_key: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(public_key))
}

#[cfg(test)]
mod tests {
    use super::TokenAlgorithm::{Es256, Rs256};
    use super::*;

    #[test]
    fn others_can_verify_tokens_with_the_published_key() {
        let [key, other] =
            [(); 2].map(|()| rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem());
        let other = TokenSigner::of(&other, &[Es256]).unwrap();
        for algorithm in [Es256, Rs256] {
            let signer = TokenSigner::of(&key, &[algorithm]).unwrap();
            let token = signer.sign(&json!({"sub": "x"})).unwrap();
            let published = PublicKey::from_jwk(&signer.jwk(algorithm).unwrap()).unwrap();
            let token = Token::parse(&token).unwrap();
            assert_eq!((token.key_id(), json!(token.algorithm())), (published.id.as_str(), json!(algorithm)));
            assert_eq!(token.verified_claims(&published).unwrap()["sub"], "x");
            assert_eq!(other.verified_claims(&token), None);
            assert_eq!(signer.rs256.get().is_some(), algorithm == Rs256, "must be derived only if it is needed");
        }
    }
}
