//! The keys of service accounts: one, or two during a rotation.

use std::sync::Arc;

use serde_json::{Value, json};

use super::jwt::Token;
use super::{KeyError, TokenAlgorithm, TokenSigner};
use crate::pki::{KeySet, Pki, Stage};

/// Signs and verifies the tokens of service accounts.
#[derive(Debug)]
pub(crate) struct TokenKeys {
    /// The key in use; during a rotation, the old one.
    pub(crate) current: Arc<TokenSigner>,
    /// The new key once it may sign, and otherwise the current one.
    pub(crate) newest: Arc<TokenSigner>,
    trusted: Vec<Arc<TokenSigner>>,
    /// The algorithms whose keys are published. The first one signs.
    pub(crate) algorithms: Vec<TokenAlgorithm>,
}

impl TokenKeys {
    pub(crate) fn of(keys: &KeySet, algorithms: &[TokenAlgorithm]) -> Result<Self, KeyError> {
        let read = |pki: &Pki| TokenSigner::of(pki.service_account_key(), algorithms).map(Arc::new);
        let current = read(keys.current())?;
        let next = if keys.rotation().is_some() { read(keys.new_from(Stage::Trust))? } else { Arc::clone(&current) };

        let signer = |pki: &Arc<Pki>| Arc::clone(if Arc::ptr_eq(pki, keys.current()) { &current } else { &next });
        let newest = signer(keys.new_from(Stage::Issue));
        let trusted = keys.trusted_keys().into_iter().map(signer).collect();
        Ok(Self { current, newest, trusted, algorithms: algorithms.to_vec() })
    }

    /// The trusted key that a token names, or else the newest, which is always trusted.
    pub(super) fn verifier(&self, token: &Token<'_>) -> &TokenSigner {
        let is_named = |signer: &&Arc<TokenSigner>| signer.key_for(token).is_some_and(|key| key.id == token.key_id());
        self.trusted.iter().find(is_named).unwrap_or(&self.newest)
    }

    /// Whether a trusted key has signed a token.
    pub(crate) fn has_signed(&self, token: &str) -> bool {
        Token::parse(token).is_some_and(|token| self.verifier(&token).verified_claims(&token).is_some())
    }

    /// The trusted public keys in the form of `/openid/v1/jwks` (RFC 7517).
    pub(crate) fn key_set(&self) -> Value {
        let keys = |algorithm| self.trusted.iter().filter_map(move |signer| signer.jwk(algorithm));
        json!({"keys": self.algorithms.iter().copied().flat_map(keys).collect::<Vec<_>>()})
    }
}

#[test]
fn a_rotation_replaces_the_rs256_key_too() {
    let dir = tempfile::tempdir().unwrap();
    let now = api::meta::Timestamp::from_second(1_800_000_000).unwrap();
    let (stable, rotation) = (KeySet::open(dir.path(), now).unwrap(), crate::pki::Rotation::generate(now).unwrap());
    let [issuing, retired] = [Stage::Issue, Stage::Retire].map(|stage| {
        TokenKeys::of(&stable.with_rotation(rotation.at(stage), now).unwrap(), &[TokenAlgorithm::Rs256]).unwrap()
    });

    let tokens = [&issuing.current, &issuing.newest].map(|signer| signer.sign(&json!({})).unwrap());
    assert_eq!(tokens.each_ref().map(|token| issuing.has_signed(token)), [true, true]);
    assert_eq!(tokens.each_ref().map(|token| retired.has_signed(token)), [false, true]);
    assert_eq!(retired.key_set()["keys"], json!([issuing.key_set()["keys"][1]]));
}
