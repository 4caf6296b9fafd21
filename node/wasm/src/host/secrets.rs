//! `wasmcloud:secrets`: the keys of granted Secrets.

use wasmtime::component::{HasSelf, Resource};

use super::HostInterface;
use crate::grants::AccessKind;
use crate::worker::ComponentState;
use bindings::wasmcloud::secrets::reveal::{self, SecretValue};
use bindings::wasmcloud::secrets::store::{self, SecretsError};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/secrets",
        world: "secrets",
        imports: { default: trappable },
        with: { "wasmcloud:secrets/store.secret": super::SecretHandle },
    });
}

pub(super) const WASMCLOUD_SECRETS: HostInterface = HostInterface {
    names: &["wasmcloud:secrets/store@0.1.0-draft", "wasmcloud:secrets/reveal@0.1.0-draft"],
    link: |linker| {
        store::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        reveal::add_to_linker::<_, HasSelf<_>>(linker, |state| state)
    },
};

/// Handle of a secret: a resource whose number is its index among the granted ones.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Debug)]
pub struct SecretHandle;

impl store::Host for ComponentState {
    fn get(&mut self, key: String) -> wasmtime::Result<Result<Resource<SecretHandle>, SecretsError>> {
        let index = self.host.grants.secrets.iter().position(|(name, _)| *name == key);
        self.host.access.record(AccessKind::Secret, &key, index.is_some());
        let index = index.and_then(|index| u32::try_from(index).ok());
        Ok(index.map(Resource::new_own).ok_or(SecretsError::NotFound))
    }
}

impl store::HostSecret for ComponentState {
    fn drop(&mut self, _: Resource<SecretHandle>) -> wasmtime::Result<()> {
        Ok(())
    }
}

impl reveal::Host for ComponentState {
    fn reveal(&mut self, secret: Resource<SecretHandle>) -> wasmtime::Result<SecretValue> {
        let entry = self.host.grants.secrets.get(secret.rep() as usize);
        let (_, secret) = entry.ok_or_else(|| wasmtime::format_err!("unknown secret handle"))?;
        let value = String::from_utf8(secret.reveal().to_vec());
        Ok(value.map_or_else(|error| SecretValue::Bytes(error.into_bytes()), SecretValue::String))
    }
}
