//! `wasmcloud:secrets`: the keys of granted Secrets.

use wasm_types::AccessKind;
use wasmtime::component::{Accessor, HasSelf, Linker, Resource, ResourceType};

use super::HostInterface;
use crate::ComponentState;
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

/// Version 2 has the same types, and asynchronous functions.
pub(super) const VERSION_2: HostInterface = HostInterface { names: &[STORE_2, REVEAL_2], link: link_version_2 };
const STORE_2: &str = "wasmcloud:secrets/store@2.1.0";
const REVEAL_2: &str = "wasmcloud:secrets/reveal@2.1.0";

fn link_version_2(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    let mut interface = linker.instance(STORE_2)?;
    interface.resource("secret", ResourceType::host::<SecretHandle>(), |_, _| Ok(()))?;
    interface.func_wrap_concurrent("get", |state: &Accessor<ComponentState>, (key,)| {
        Box::pin(async move { Ok((state.with(|mut state| store::Host::get(state.data_mut(), key))?,)) })
    })?;

    linker.instance(REVEAL_2)?.func_wrap_concurrent("reveal", |state: &Accessor<ComponentState>, (secret,)| {
        Box::pin(async move { Ok((state.with(|mut state| reveal::Host::reveal(state.data_mut(), secret))?,)) })
    })
}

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
