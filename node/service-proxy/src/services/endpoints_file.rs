//! The endpoints of Services as a file, for Wasm containers on a node without root: there are no rules that would lead them
//! from a Service's address to an endpoint.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use network::contract::Protocol;
use runtime_contract::ServiceEndpoints;
use seam::Seam;

use super::ServiceTable;

impl ServiceTable {
    /// The endpoints that get connections of TCP, by Service and port.
    fn endpoints(&self) -> ServiceEndpoints {
        let mut all = ServiceEndpoints::new();
        for ((namespace, name), service) in &self.0 {
            // Ports of the node have endpoints of the same Service.
            let of_service =
                service.ports.iter().filter(|port| port.external.is_none() && port.protocol == Protocol::Tcp);
            for port in of_service.filter(|port| !port.endpoints.is_empty()) {
                let endpoints = || port.endpoints.iter().copied().map(SocketAddr::from);
                let ports = all.entry(format!("{name}.{namespace}")).or_default();
                ports.entry(port.port).or_default().extend(endpoints());
                let addresses = ports.entry(0).or_default();
                if !addresses.contains(&SocketAddr::new(port.address, 0)) {
                    addresses.push(SocketAddr::new(port.address, 0));
                }
                all.entry(port.address.to_string()).or_default().entry(port.port).or_default().extend(endpoints());
            }
        }
        all
    }

    /// Writes the file, if its content changes.
    pub(crate) async fn write_endpoints(&self, seam: &Seam, file: &Arc<Path>) {
        // All keys are texts or numbers, so this cannot fail.
        let text = serde_json::to_vec(&self.endpoints()).unwrap_or_default();
        let (disk, path) = (seam.disk().clone(), Arc::clone(file));
        let write = move || {
            let is_same = std::fs::read(&path).is_ok_and(|written| written == text);
            if is_same { Ok(()) } else { disk.write_durably(&path, &text).map_err(std::io::Error::other) }
        };
        if let Err(error) = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(file = %file.display(), %error, "Wasm containers find no new endpoints of Services");
        }
    }
}
