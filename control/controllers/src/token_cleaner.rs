//! Deletes expired bootstrap tokens.

use api::bootstrap_token;
use api::meta::{Key, Resource, Timestamp};
use api::view::{Event, View};

use crate::decision::{Decision, DecodeError};
use crate::objects::delete;

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let key = event.after.as_ref().map(|secret| &secret.key).filter(|key| bootstrap_token::is_token_secret(key));
    key.cloned().into_iter().collect()
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    let secrets = view.list(&Resource::new("", "secrets"), Some(bootstrap_token::NAMESPACE));
    secrets.map(|secret| &secret.key).filter(|key| bootstrap_token::is_token_secret(key)).cloned().collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(secret) = view.get(key) else { return Ok(decision) };
    match bootstrap_token::expiration(&secret.decode()?) {
        Some(end) if end <= now => decision.change(delete(secret)),
        Some(end) => decision.requeue(end),
        None => {}
    }
    Ok(decision)
}

#[cfg(test)]
mod tests;
