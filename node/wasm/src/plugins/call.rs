//! Calls of a plugin's functions.

use plugin_protocol::{Call, CallError, Reply};
use wasm_host::ComponentState;
use wasmtime::Store;
use wasmtime::component::Resource;

use super::cloud_call;
use super::convert::Convert;
use super::loaded::{Code, ComponentInstance, Guest, Instance, InstanceKind, LoadedPlugin};
use super::objects::KeptObject;
use super::state::PluginState;

impl LoadedPlugin {
    /// Calls a function of an instance, which must not be used again after an error.
    pub(super) async fn call(&self, instance: &mut Instance, call: Call) -> Result<Reply, CallError> {
        instance.clock.set();
        let instance = match (&self.code, &mut instance.kind) {
            (_, InstanceKind::Component(instance)) => instance,
            (Code::Policy(policy), InstanceKind::Policy(instance)) => return policy.call(instance, call).await,
            (Code::Component(_), InstanceKind::Policy(_)) => {
                return Err(CallError::NotCallable("the instance belongs to another plugin".to_owned()));
            }
        };
        match instance.call(call).await {
            Ok(Some(reply)) => Ok(reply),
            Ok(None) => Err(CallError::NotCallable("its world has no such function".to_owned())),
            Err(error) => Err(self.call_error(&instance.store, &error)),
        }
    }
}

/// Keeps an object for the guest, which gets a handle.
fn keep(store: &mut Store<ComponentState>, json: String) -> wasmtime::Result<Resource<KeptObject>> {
    Ok(store.data_mut().table.push(KeptObject::new(json))?)
}

impl ComponentInstance {
    /// Calls a function; `None` if the world does not have it.
    async fn call(&mut self, call: Call) -> wasmtime::Result<Option<Reply>> {
        let Self { store, guest } = self;
        Ok(Some(match (guest, call) {
            (Guest::Admission(guest), Call::Review { request, details, new, old }) => {
                if let Some(plugin) = PluginState::of(store.data_mut()) {
                    plugin.request = *details;
                }
                let new = new.map(|json| keep(store, json)).transpose()?;
                let old = old.map(|json| keep(store, json)).transpose()?;
                Reply::Effects(guest.call_review(&mut *store, &request.convert(), new, old).await?.convert())
            }
            (Guest::Controller(guest), Call::Declare) => {
                Reply::Resources(guest.call_declare(&mut *store).await?.convert())
            }
            (Guest::Controller(guest), Call::Reconcile { object, owned, read, is_deleted }) => {
                let object = keep(store, object)?;
                let mut keep_all = |all: Vec<String>| all.into_iter().map(|json| keep(store, json)).collect();
                let (owned, read): (Vec<_>, Vec<_>) = match (keep_all(owned), keep_all(read)) {
                    (Ok(owned), Ok(read)) => (owned, read),
                    (Err(error), _) | (_, Err(error)) => return Err(error),
                };
                Reply::Outcome(match is_deleted {
                    true => guest.call_clean_up(&mut *store, object, &owned, &read).await?.convert(),
                    false => guest.call_reconcile(&mut *store, object, &owned, &read).await?.convert(),
                })
            }
            (Guest::Cloud(guest), Call::Cloud(call)) => Reply::Cloud(cloud_call::run(guest, store, call).await?),
            (Guest::Scheduler(guest), Call::Declare) => {
                let declaration = guest.call_declare(&mut *store).await?;
                let details = PluginState::of(store.data_mut()).map(|plugin| plugin.details.clone());
                Reply::Declaration(declaration.convert(), details.unwrap_or_default())
            }
            (Guest::Scheduler(guest), Call::Filter { pod, nodes }) => {
                Reply::Refusals(guest.call_filter(&mut *store, &pod.convert(), &nodes.convert()).await?.convert())
            }
            (Guest::Scheduler(guest), Call::Score { pod, nodes }) => {
                Reply::Scores(guest.call_score(&mut *store, &pod.convert(), &nodes.convert()).await?)
            }
            (Guest::Scheduler(guest), Call::Order { pods }) => {
                Reply::Ranks(guest.call_order(&mut *store, &pods.convert()).await?)
            }
            _ => return Ok(None),
        }))
    }
}

impl Instance {
    /// False if the guest has kept an object of an earlier call, whose memory would never be free again.
    pub(super) fn is_reusable(&mut self) -> bool {
        match &mut self.kind {
            InstanceKind::Component(instance) => {
                !instance.store.data_mut().table.iter_mut().any(|(_, entry)| entry.entry().is::<KeptObject>())
            }
            InstanceKind::Policy(instance) => instance.is_reusable,
        }
    }
}
