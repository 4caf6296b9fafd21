//! The ingress controller's data plane: a reverse proxy, and the routing tables that it obeys.
//!
//! [`routing_tables`] makes the tables from objects of the API; it is a pure function. [`Proxy`] serves requests by it.
//! The modules below are in reading order: the table (`route` to `from_gateway`), the decision about a request
//! (`headers`, `decision`), and the way of a request to an endpoint (`deadline` to `proxy`).
//!
//! Forbidden here: a client of the API; decisions while bytes are moved.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

mod metrics;
mod passwords;
mod credentials;

mod route;
mod rewrite;
mod rule;
mod canary;
mod backend;
mod table;
mod from_ingress;
mod from_gateway;

mod headers;
mod decision;

mod deadline;
mod body;
mod upstream;
mod forward;
mod mirror;
mod activity;
mod server;
mod proxy;
mod port_owner;

pub use activity::{Activity, Waiting};
pub use backend::{Endpoints, Services};
pub use credentials::{CertificateError, Credentials};
pub use from_ingress::{HttpPorts, Objects};
pub use metrics::Metrics;
pub use port_owner::{has_listener, port_owner};
pub use proxy::{Listener, Proxy};
pub use table::Tables;

/// Makes the routing tables.
#[must_use]
pub fn routing_tables(objects: &Objects, metrics: &Metrics) -> Tables {
    let mut tables = Tables::default();
    let mut backends = from_ingress::Backends::default();
    from_ingress::add(&mut tables, objects, metrics, &mut backends);
    from_gateway::add(&mut tables, objects, metrics, &mut backends);
    tables.sorted()
}
