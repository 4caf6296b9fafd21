//! Imports whose name selects a backend, as `import sessions: wasi:keyvalue/store` does in WIT.
//!
//! The compiler gives every other named import the name of its interface, so only these reach the linker.

use std::sync::Arc;

use backends::config::DEFAULT_LABEL;
use futures::future::BoxFuture;
use wasmtime::Result;
use wasmtime::component::{Accessor, ComponentNamedList, Lift, Linker, LinkerInstance, Lower};

use super::{blobs, compatibility_key, key_value, messaging, sql};
use crate::ComponentState;

/// An interface whose functions use the backend that the name of the import selects.
pub(super) struct BackendInterface {
    pub(super) name: &'static str,
    pub(super) define: fn(&mut Import<'_>) -> Result<()>,
}

const BACKEND_INTERFACES: [&[BackendInterface]; 4] = [key_value::NAMED, sql::NAMED, blobs::NAMED, messaging::NAMED];

impl BackendInterface {
    pub(super) fn find(interface: &str) -> Option<&'static Self> {
        let mut all = BACKEND_INTERFACES.into_iter().flatten();
        all.find(|known| compatibility_key(known.name) == compatibility_key(interface))
    }

    /// Links the interface under its own name, with the default backend.
    pub(super) fn link(&self, linker: &mut Linker<ComponentState>) -> Result<()> {
        (self.define)(&mut Import { instance: linker.instance(self.name)?, label: DEFAULT_LABEL.into() })
    }

    /// Links the interface under the label of a backend.
    pub(super) fn link_as(&self, linker: &mut Linker<ComponentState>, label: &str) -> Result<()> {
        // A definition can replace some of the generated functions.
        let instance = linker.allow_shadowing(true).instance(label)?;
        let defined = (self.define)(&mut Import { instance, label: label.into() });
        linker.allow_shadowing(false);
        defined
    }
}

/// Whether the name under which this interface is imported selects a backend.
pub fn selects_backend(interface: &str) -> bool {
    BackendInterface::find(interface).is_some()
}

/// An import that is being defined. Its functions get the label of its backend.
pub(super) struct Import<'a> {
    pub(super) instance: LinkerInstance<'a, ComponentState>,
    label: Arc<str>,
}

impl Import<'_> {
    /// Defines a function that blocks the guest.
    pub(super) fn blocking<P, R>(
        &mut self,
        name: &str,
        function: for<'a> fn(&'a mut ComponentState, &'a str, P) -> BoxFuture<'a, R>,
    ) -> Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        R: Lower + 'static,
    {
        let label = Arc::clone(&self.label);
        self.instance.func_wrap_async(name, move |mut store, parameters| {
            let label = Arc::clone(&label);
            Box::new(async move { Ok((function(store.data_mut(), &label, parameters).await,)) })
        })
    }

    /// Defines a function that is `async` in WIT.
    pub(super) fn concurrent<P, R>(
        &mut self,
        name: &str,
        function: for<'a> fn(&'a Accessor<ComponentState>, &'a str, P) -> BoxFuture<'a, Result<R>>,
    ) -> Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        R: Lower + 'static,
    {
        let label = Arc::clone(&self.label);
        self.instance.func_wrap_concurrent(name, move |accessor, parameters| {
            let label = Arc::clone(&label);
            Box::pin(async move { Ok((function(accessor, &label, parameters).await?,)) })
        })
    }
}
