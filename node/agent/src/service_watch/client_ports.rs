//! Host ports of the pods that CRI clients create. They share the node's table of Services with those of the API's pods.

use runtime_contract::{SandboxConfig, SandboxId};

use super::ServiceWatch;
use crate::context::Context;
use crate::events::EventRecorder;
use crate::services::host_ports::HostPortInUse;

/// Opens and closes the host ports of CRI clients' pods.
#[derive(Debug)]
pub struct ClientHostPorts {
    services: ServiceWatch,
    events: EventRecorder,
}

impl ClientHostPorts {
    pub(crate) fn new(context: &Context) -> Self {
        Self { services: context.services.clone(), events: context.events.clone() }
    }

    /// Opens the host ports of a pod.
    ///
    /// # Errors
    /// Another pod has one of them. None is opened then.
    pub fn open(&self, sandbox: &SandboxConfig) -> Result<(), HostPortInUse> {
        let mut caches = self.services.caches.lock();
        if caches.host_ports.add_client(sandbox, &self.events)? {
            drop(caches);
            self.services.apply_again();
        }
        Ok(())
    }

    /// Closes the host ports of a pod, if it has any.
    pub fn close(&self, id: &SandboxId) {
        let mut caches = self.services.caches.lock();
        if caches.host_ports.remove_client(id) {
            drop(caches);
            self.services.apply_again();
        }
    }
}
