//! The ingress controller's data plane: a reverse proxy, and the routing tables that it obeys.
//!
//! [`routing_tables`] makes the tables from objects of the API; it is a pure function. [`Proxy`] serves requests by it.
//! [`ProxyService`] does both in a process of its own, from the [`ProxyConfiguration`] that the agent sends.
//! The modules below are in reading order: the table (`route` to `from_gateway`), the decision about a request
//! (`headers`, `decision`), and the way of a request to an endpoint (`deadline` to `proxy`).
//!
//! Forbidden here: a client of the API; decisions while bytes are moved.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

mod metrics;
mod passwords;
mod credentials;
mod certificates;
mod frontend_tls;
mod backend_tls;

mod route;
mod rewrite;
mod snippet_headers;
mod rule;
mod canary;
mod channel;
mod cors;
mod backend;
mod listener;
mod table;
mod from_ingress;
mod from_gateway;

mod headers;
mod challenges;
mod trusted_proxies;
mod proxy_protocol;
mod decision;

mod deadline;
mod quota;
mod rate_limit;
mod access_log;
mod body;
mod upstream;
mod forward;
mod filter;
mod forward_auth;
mod mirror;
mod activity;
mod request_target;
mod stall;
mod drain;
mod connection;
mod server;
mod proxy;
mod port_owner;

mod port_plan;
mod configuration;
mod service;

use api::gateway::{Allocation, Topology, identity};

pub use access_log::AccessLog;
pub use activity::{Activity, Waiting};
pub use backend::{Endpoints, Services};
pub use configuration::{ConfigurationError, ProxyConfiguration, ProxyReport, ProxySettings, SecretData};
pub use credentials::{Credentials, TrustedCas};
pub use from_ingress::{HttpPorts, Objects, widened_paths};
pub use metrics::Metrics;
pub use port_owner::{has_listener, port_owner};
pub use port_plan::{PortPlan, PortUse};
pub use proxy::{ClientLimits, Listener, Proxy, bind};
pub use proxy_protocol::{ProxiedClient, ProxyHeader, ProxyHeaderError};
pub use request_target::TargetEncoder;
pub use service::{DAEMON_NAME, METRICS_PREFIX, ProxyService};
pub use table::Tables;
pub use trusted_proxies::{AddressRanges, TrustedProxies};

/// Makes the routing tables.
#[must_use]
pub fn routing_tables(objects: &Objects, metrics: &Metrics) -> Tables {
    let topology = Topology::new(&objects.gateways);
    let allocation =
        Allocation::new(&objects.gateways, &topology, &objects.ingresses, &|port| objects.ports.actual(port));
    let mut served = objects.clone();
    served.ingresses.retain(|ingress| !allocation.refused_ingresses.contains_key(&identity(ingress)));

    let mut tables = Tables::default();
    tables.trusted_proxies = objects.trusted_proxies.clone();
    from_ingress::add(&mut tables, &served, metrics, &mut from_ingress::Backends::default());
    from_gateway::add(&mut tables, objects, &topology, &allocation, metrics);
    metrics.set_expirations(&tables.certificates.expirations(objects));
    tables.sorted()
}
