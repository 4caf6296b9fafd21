//! Host ports of the pods that CRI clients create. They share the node's table of Services with those of the API's pods.

use node_client::events::EventRecorder;
use runtime_contract::{SandboxConfig, SandboxId};

use super::ServiceWatch;
use crate::services::host_ports::HostPortInUse;

/// Opens and closes the host ports of CRI clients' pods.
#[derive(Debug)]
pub struct ClientHostPorts {
    services: ServiceWatch,
    events: EventRecorder,
}

impl ClientHostPorts {
    /// Opens ports in the table of `services`.
    pub fn new(services: ServiceWatch, events: EventRecorder) -> Self {
        Self { services, events }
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
