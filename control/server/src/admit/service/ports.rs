//! Node ports of Services.

use std::collections::{BTreeMap, BTreeSet};

use api::field_error::FieldError;
use api::node_ports::{self, PortsInUse};
use api::status::Status;
use api_kinds::service_spec::{allocates_node_ports, may_use_node_ports, needs_health_check};
use serde_json::Value;

use super::{PortAllocation, Review, invalid_service};

/// The port range of Kubernetes.
const NODE_PORTS: std::ops::RangeInclusive<u16> = 30_000..=32_767;

/// Allocates missing node ports; the kind's strategy has kept existing ones.
pub(super) fn allocate(review: &Review<'_>, service: &mut Value) -> Result<PortAllocation, Status> {
    let old_spec = review.old.map(|old| &old["spec"]);
    let mut pool = NodePorts {
        review,
        used: None,
        own: old_spec.map(node_ports::of_spec).unwrap_or_default(),
        allocation: PortAllocation::Unchanged,
    };
    if may_use_node_ports(&service["spec"]) {
        allocate_for_ports(&mut pool, service)?;
    }
    let had_health_check = old_spec.is_some_and(needs_health_check);
    if needs_health_check(&service["spec"]) && !had_health_check {
        let spec = &mut service["spec"];
        let requested = number(&spec["healthCheckNodePort"]);
        let number = match requested {
            0 => pool
                .reserve_free()
                .map_err(|why| format!("failed to allocate a HealthCheck NodePort {requested}: {why}")),
            requested => pool
                .reserve(requested)
                .map_err(|why| format!("failed to allocate requested HealthCheck NodePort {requested}: {why}")),
        };
        spec["healthCheckNodePort"] = number.map_err(Status::internal)?.into();
    }
    Ok(pool.allocation)
}

/// In a new Service, ports with the same number and different protocols share one node port.
fn allocate_for_ports(pool: &mut NodePorts<'_>, service: &mut Value) -> Result<(), Status> {
    let allocates = allocates_node_ports(&service["spec"]);
    let is_new = pool.review.old.is_none();
    // Node ports by port number.
    let mut shared = BTreeMap::new();
    if is_new {
        let ports = service["spec"]["ports"].as_array().into_iter().flatten().rev();
        let requested = ports.map(|port| (port["port"].clone().to_string(), number(&port["nodePort"])));
        shared.extend(requested.filter(|(_, node_port)| *node_port != 0));
    }
    let count = service["spec"]["ports"].as_array().map_or(0, Vec::len);
    for index in 0..count {
        let port = &service["spec"]["ports"][index];
        let port_number = port["port"].to_string();
        let requested = match number(&port["nodePort"]) {
            0 => shared.get(&port_number).copied().unwrap_or_default(),
            node_port => node_port,
        };
        let allocated = match requested {
            0 if !allocates => continue,
            0 => {
                pool.reserve_free().map_err(|why| Status::internal(format!("failed to allocate a nodePort: {why}")))?
            }
            requested => pool.reserve(requested).map_err(|why| {
                let path = format!("spec.ports[{index}].nodePort");
                invalid_service(service, &[FieldError::invalid(path, &requested.into(), why)])
            })?,
        };
        if is_new {
            shared.entry(port_number).or_insert_with(|| i64::from(allocated));
        }
        service["spec"]["ports"][index]["nodePort"] = allocated.into();
    }
    Ok(())
}

/// The node ports of the cluster, during the allocation for one Service.
struct NodePorts<'a> {
    review: &'a Review<'a>,
    /// Ports of all stored Services, read on first use.
    used: Option<PortsInUse<'a>>,
    /// Ports of this Service, old and new.
    own: BTreeSet<i64>,
    allocation: PortAllocation,
}

impl<'a> NodePorts<'a> {
    fn used(&mut self) -> &PortsInUse<'a> {
        let view = self.review.view;
        self.used.get_or_insert_with(|| PortsInUse::new(view))
    }

    fn take(&mut self, number: u16) -> u16 {
        self.own.insert(i64::from(number));
        self.allocation = PortAllocation::New;
        number
    }

    /// Allocates the requested port.
    fn reserve(&mut self, requested: i64) -> Result<u16, String> {
        let first = *NODE_PORTS.start();
        let last = *NODE_PORTS.end();
        let number = u16::try_from(requested).ok().filter(|number| NODE_PORTS.contains(number));
        let number = number.ok_or_else(|| {
            format!("provided port is not in the valid range. The range of valid ports is {first}-{last}")
        })?;
        if self.own.contains(&requested) {
            return Ok(number);
        }
        if self.used().contains(requested) {
            return Err("provided port is already allocated".to_owned());
        }
        Ok(self.take(number))
    }

    /// Allocates a free port.
    fn reserve_free(&mut self) -> Result<u16, String> {
        let first = *NODE_PORTS.start();
        let last = *NODE_PORTS.end();
        let span = last - first + 1;
        let start = u16::try_from(self.review.core.seam.random().below(u64::from(span))).unwrap_or(0);
        let own = self.own.clone();
        let used = self.used();
        let is_free = |number: &u16| !own.contains(&i64::from(*number)) && !used.contains(i64::from(*number));
        let port = (0..span).map(|step| first + (start + step) % span).find(is_free);
        port.map(|number| self.take(number)).ok_or_else(|| "range is full".to_owned())
    }
}

fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}
