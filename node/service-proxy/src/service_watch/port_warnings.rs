//! Events for pods whose host ports a rootless node cannot open on its host.

use network::contract::PortAddress;
use node_client::events::EventRecorder;

use super::ServiceWatch;

/// Records warnings about the host ports of pods.
#[derive(Clone, Debug)]
pub struct HostPortWarnings {
    services: ServiceWatch,
    events: EventRecorder,
}

impl HostPortWarnings {
    /// Warns about the host ports in the table of `services`.
    pub fn new(services: ServiceWatch, events: EventRecorder) -> Self {
        Self { services, events }
    }

    /// Records an event for each pod that has this port of the host's loopback interface, and has not been told yet.
    pub fn record(&self, port: PortAddress, reason: &'static str, message: &str) {
        let mut caches = self.services.caches.lock();
        caches.host_ports.warn_unreachable(port, reason, message, &self.events);
    }
}
