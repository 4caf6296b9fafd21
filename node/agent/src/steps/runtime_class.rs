//! The sandbox that a pod's `runtimeClassName` selects.

use std::collections::BTreeMap;

use api::runtime_class::BUILT_IN;
use parking_lot::Mutex;
use runtime_contract::SandboxKind;

use super::StepRunner;
use crate::spec;

/// Handlers of RuntimeClasses by name, as last read.
#[derive(Debug, Default)]
pub(crate) struct HandlerCache(Mutex<BTreeMap<String, String>>);

impl HandlerCache {
    fn get(&self, class: &str) -> Option<String> {
        self.0.lock().get(class).cloned()
    }

    fn insert(&self, class: &str, handler: &str) {
        self.0.lock().insert(class.to_owned(), handler.to_owned());
    }
}

impl StepRunner {
    fn class(&self) -> Option<&str> {
        self.pod.spec.as_ref()?.runtime_class_name.as_deref().filter(|class| !class.is_empty())
    }

    /// Reads the handler that a new sandbox needs; empty for the ordinary one.
    pub(super) async fn read_handler(&self) -> Result<String, String> {
        let Some(class) = self.class() else { return Ok(String::new()) };
        if BUILT_IN.contains(&class) {
            return Ok(class.to_owned());
        }
        let found = self.context.cluster.runtime_handler(class).await.map_err(|error| error.to_string())?;
        let handler = found.ok_or_else(|| format!("runtimeclass.node.k8s.io \"{class}\" not found"))?;
        self.context.handlers.insert(class, &handler);
        Ok(handler)
    }

    /// The kind of sandbox that the pod's class demands. Pods whose class was deleted continue in the ordinary sandbox.
    pub(super) async fn sandbox_kind(&self) -> Option<SandboxKind> {
        let handler = match self.context.handlers.get(self.class()?) {
            Some(handler) => handler,
            None => self.read_handler().await.unwrap_or_default(),
        };
        spec::kind_of_handler(&handler)
    }
}
