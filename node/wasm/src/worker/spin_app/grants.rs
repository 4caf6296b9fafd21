//! The grants of an application's component.

use std::sync::Arc;

use spin::OutboundHosts;

use crate::grants::AccessKind;
use crate::host::AccessLog;
use crate::worker::Output;

/// The outbound grants of a component. Denials are explained in the terms of `spin.toml`.
pub(crate) struct ComponentGrants {
    pub(super) id: String,
    pub(crate) hosts: Arc<OutboundHosts>,
    pub(super) access: Arc<AccessLog>,
    pub(super) output: Output,
}

impl ComponentGrants {
    /// Whether the application allows a server. The first denial of each is logged.
    pub(crate) fn check_server(&self, scheme: &str, host: &str, port: u16) -> bool {
        let is_allowed = self.hosts.allows(scheme, host, port);
        if !is_allowed {
            self.report_server(scheme, &format!("{host}:{port}"));
        }
        is_allowed
    }

    pub(super) fn report_server(&self, scheme: &str, authority: &str) {
        if self.access.record(AccessKind::Host, authority, false) {
            self.output.write_message(&format!(
                "component {}: access to {scheme}://{authority} denied: add it to allowed_outbound_hosts in spin.toml",
                self.id
            ));
        }
    }

    /// Logs the first denial of a store or database.
    pub(crate) fn report_label(&self, kind: AccessKind, label: &str) {
        let field = match kind {
            AccessKind::KeyValue => "key_value_stores",
            AccessKind::Database => "sqlite_databases",
            _ => return,
        };
        if self.access.record(kind, label, false) {
            self.output.write_message(&format!(
                "component {}: access to the {} {label:?} denied: add it to {field} in spin.toml, and to {} if that is set",
                self.id,
                kind.noun(),
                self.access.setting(kind)
            ));
        }
    }
}
