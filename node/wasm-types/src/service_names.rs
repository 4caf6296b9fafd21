//! Names and addresses of Services for outgoing connections, on nodes without root. Nothing in the kernel leads from a
//! Service's address to an endpoint there, so connections go directly to one.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Domain of the cluster.
const DOMAIN: [&str; 2] = ["cluster", "local"];

/// File in which a guest finds the endpoints of Services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceNames {
    /// A [`ServiceEndpoints`] as JSON, which the agent keeps up to date.
    pub file: PathBuf,
    /// Namespace of the pod, for names without one.
    pub namespace: String,
}

/// Endpoints by the name of a Service with its namespace, and the port. Port 0 has the addresses of the Service itself,
/// whose endpoints are in entries of their own: the keys are these addresses.
pub type ServiceEndpoints = BTreeMap<String, BTreeMap<u16, Vec<SocketAddr>>>;

impl ServiceNames {
    /// The addresses of a host; none if it is no Service.
    pub fn addresses(&self, host: &str) -> Vec<IpAddr> {
        let Some(name) = full_name(host, &self.namespace) else { return Vec::new() };
        read(std::fs::read(&self.file).ok(), &name, 0).iter().map(SocketAddr::ip).collect()
    }

    /// An endpoint for connections to this address; `None` if it is not that of a Service.
    pub fn endpoint(&self, address: SocketAddr) -> Option<SocketAddr> {
        let service = address.ip().to_canonical().to_string();
        let endpoints = read(std::fs::read(&self.file).ok(), &service, address.port());
        endpoints.get(rand::random_range(0..endpoints.len().max(1))).copied()
    }

    /// The endpoints to which requests for a host go; none if the host is no Service.
    pub async fn endpoints(&self, host: &str, port: u16) -> Vec<SocketAddr> {
        let Some(name) = full_name(host, &self.namespace) else { return Vec::new() };
        let mut endpoints = read(tokio::fs::read(&self.file).await.ok(), &name, port);
        if !endpoints.is_empty() {
            let first = rand::random_range(0..endpoints.len());
            endpoints.rotate_left(first);
        }
        endpoints
    }
}

/// The endpoints of a port in the text of the file.
fn read(text: Option<Vec<u8>>, service: &str, port: u16) -> Vec<SocketAddr> {
    let services = text.and_then(|text| serde_json::from_slice::<ServiceEndpoints>(&text).ok());
    services.and_then(|mut services| services.remove(service)?.remove(&port)).unwrap_or_default()
}

/// Name and namespace of the Service that a host may be, in the forms that the cluster's DNS knows.
fn full_name(host: &str, namespace: &str) -> Option<String> {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let labels: Vec<&str> = host.split('.').collect();
    match labels.as_slice() {
        [name] => Some(format!("{name}.{namespace}")),
        [name, namespace] | [name, namespace, "svc"] => Some(format!("{name}.{namespace}")),
        [name, namespace, "svc", domain @ ..] if *domain == DOMAIN => Some(format!("{name}.{namespace}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_to_a_services_address_go_to_an_endpoint() {
        let dir = tempfile::tempdir().unwrap();
        let names = ServiceNames { file: dir.path().join("services"), namespace: "shop".to_owned() };
        assert_eq!(names.addresses("web"), Vec::<IpAddr>::new(), "the file does not exist yet");
        let text =
            r#"{"web.shop": {"0": ["10.0.0.5:0"], "80": ["192.0.2.7:8080"]}, "10.0.0.5": {"80": ["192.0.2.7:8080"]}}"#;
        std::fs::write(&names.file, text).unwrap();
        assert_eq!(names.addresses("web"), [IpAddr::from([10, 0, 0, 5])]);
        assert_eq!(names.addresses("db"), Vec::<IpAddr>::new());
        let endpoint = |address: &str| names.endpoint(address.parse().unwrap()).map(|endpoint| endpoint.to_string());
        assert_eq!(endpoint("10.0.0.5:80").as_deref(), Some("192.0.2.7:8080"));
        assert_eq!(endpoint("[::ffff:10.0.0.5]:80").as_deref(), Some("192.0.2.7:8080"));
        assert_eq!((endpoint("10.0.0.5:81"), endpoint("10.0.0.6:80")), (None, None));
    }

    #[test]
    fn a_service_has_the_names_of_the_clusters_dns() {
        let check = |host: &str, expected: Option<&str>| {
            assert_eq!(full_name(host, "shop").as_deref(), expected, "{host}");
        };
        check("web", Some("web.shop"));
        check("Web.other", Some("web.other"));
        check("web.other.svc", Some("web.other"));
        check("web.other.svc.cluster.local.", Some("web.other"));
        check("www.web.other", None);
        check("192.0.2.1", None);
        check("web.other.svc.example.com", None);
    }
}
