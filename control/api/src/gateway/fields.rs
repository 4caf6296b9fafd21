//! The support for every field of the Gateway API. A field that the table does not list is refused, because a later
//! version of the API may add one that restricts access.

use serde_json::Value;

use self::Support::{Ignored, Implemented, Refused};
use crate::json;

/// The treatment of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Support {
    Implemented,
    /// It has no effect, which cannot weaken access control.
    Ignored,
    /// The object, listener or rule that has it is not served.
    Refused,
}

/// Fields with the same parent and support. The parent is a path below `spec`, without list indexes.
type Row = (&'static str, &'static [&'static str], Support);

const OBJECT_REFERENCE: &[&str] = &["group", "kind", "name", "namespace"];
const VALIDATION: &[&str] = &["caCertificateRefs", "mode"];
const HEADER_CHANGES: &[&str] = &["set", "add", "remove"];
const PATH_CHANGE: &[&str] = &["type", "replaceFullPath", "replacePrefixMatch"];
const TEXT_MATCH: &[&str] = &["type", "name", "value"];

pub(super) const CLASS: &[Row] =
    &[("", &["controllerName", "description"], Implemented), ("", &["parametersRef"], Refused)];

pub(super) const GATEWAY: &[Row] = &[
    ("", &["gatewayClassName", "listeners", "addresses", "tls", "infrastructure"], Implemented),
    ("", &["allowedListeners", "defaultScope"], Ignored),
    ("addresses", &["type", "value"], Implemented),
    ("infrastructure", &["labels", "annotations"], Implemented),
    ("infrastructure", &["parametersRef"], Refused),
    ("listeners", &["name", "hostname", "port", "protocol", "tls", "allowedRoutes"], Implemented),
    ("listeners.allowedRoutes", &["kinds", "namespaces"], Implemented),
    ("listeners.allowedRoutes.namespaces", &["from", "selector"], Implemented),
    ("listeners.tls", &["mode", "certificateRefs"], Implemented),
    ("listeners.tls", &["options"], Refused),
    ("listeners.tls.certificateRefs", OBJECT_REFERENCE, Implemented),
    ("tls", &["backend", "frontend"], Implemented),
    ("tls.backend", &["clientCertificateRef"], Implemented),
    ("tls.frontend", &["default", "perPort"], Implemented),
    ("tls.frontend.default", &["validation"], Implemented),
    ("tls.frontend.default.validation", VALIDATION, Implemented),
    ("tls.frontend.perPort", &["port", "tls"], Implemented),
    ("tls.frontend.perPort.tls", &["validation"], Implemented),
    ("tls.frontend.perPort.tls.validation", VALIDATION, Implemented),
];

pub(super) const ROUTE: &[Row] = &[
    ("", &["parentRefs", "hostnames", "rules"], Implemented),
    ("", &["useDefaultGateways"], Ignored),
    ("parentRefs", &["group", "kind", "name", "namespace", "sectionName", "port"], Implemented),
    ("rules", &["name", "matches", "filters", "backendRefs", "timeouts"], Implemented),
    ("rules", &["retry", "sessionPersistence"], Ignored),
    ("rules.backendRefs", &["group", "kind", "name", "namespace", "port", "weight", "filters"], Implemented),
    ("rules.filters", &["type", "requestHeaderModifier", "responseHeaderModifier"], Implemented),
    ("rules.filters", &["requestMirror", "requestRedirect", "urlRewrite", "cors", "extensionRef"], Implemented),
    ("rules.filters", &["externalAuth"], Refused),
    ("rules.filters.cors", &["allowOrigins", "allowMethods", "allowHeaders"], Implemented),
    ("rules.filters.cors", &["allowCredentials", "exposeHeaders", "maxAge"], Implemented),
    ("rules.filters.extensionRef", &["group", "kind", "name"], Implemented),
    ("rules.filters.requestHeaderModifier", HEADER_CHANGES, Implemented),
    ("rules.filters.requestMirror", &["backendRef", "percent", "fraction"], Implemented),
    ("rules.filters.requestRedirect", &["scheme", "hostname", "port", "path", "statusCode"], Implemented),
    ("rules.filters.requestRedirect.path", PATH_CHANGE, Implemented),
    ("rules.filters.responseHeaderModifier", HEADER_CHANGES, Implemented),
    ("rules.filters.urlRewrite", &["hostname", "path"], Implemented),
    ("rules.filters.urlRewrite.path", PATH_CHANGE, Implemented),
    ("rules.matches", &["path", "method", "headers", "queryParams"], Implemented),
    ("rules.matches.headers", TEXT_MATCH, Implemented),
    ("rules.matches.method", &["type", "service", "method"], Implemented),
    ("rules.matches.path", &["type", "value"], Implemented),
    ("rules.matches.queryParams", TEXT_MATCH, Implemented),
    ("rules.timeouts", &["request", "backendRequest"], Implemented),
];

pub(super) const POLICY: &[Row] = &[
    ("", &["targetRefs", "validation"], Implemented),
    ("", &["options"], Refused),
    ("targetRefs", &["group", "kind", "name", "sectionName"], Implemented),
    ("validation", &["hostname", "subjectAltNames", "caCertificateRefs", "wellKnownCACertificates"], Implemented),
    ("validation.subjectAltNames", &["type", "hostname", "uri"], Implemented),
];

/// The paths of an object's fields that have a certain support, such as `rules[0].retry`.
pub(super) fn find(object: &Value, table: &'static [Row], wanted: Support) -> Vec<String> {
    let mut search = Search { table, wanted, found: Vec::new() };
    search.visit(&object["spec"], "", "");
    search.found
}

/// The paths of the fields of a Gateway or route that have no effect.
#[must_use]
pub fn ignored_fields(object: &Value) -> Vec<String> {
    find(object, if object["kind"] == "Gateway" { GATEWAY } else { ROUTE }, Ignored)
}

/// The index in a path that begins with a list, such as 2 for `rules[2].retry` and `rules`.
pub(super) fn index_in(path: &str, list: &str) -> Option<usize> {
    path.strip_prefix(list)?.strip_prefix('[')?.split_once(']')?.0.parse().ok()
}

struct Search {
    table: &'static [Row],
    wanted: Support,
    found: Vec<String>,
}

impl Search {
    /// `parent` is the path as in the table, and `path` the one with indexes.
    fn visit(&mut self, value: &Value, parent: &str, path: &str) {
        let parent = if parent == "rules.backendRefs.filters" { "rules.filters" } else { parent };
        // Fields without rows, such as labels and selectors, are implemented as a whole.
        if !self.table.iter().any(|row| row.0 == parent) {
            return;
        }
        for (nth, item) in value.as_array().into_iter().flatten().enumerate() {
            self.visit(item, parent, &format!("{path}[{nth}]"));
        }

        let join = |base: &str, name: &str| if base.is_empty() { name.to_owned() } else { format!("{base}.{name}") };
        for (name, field) in value.as_object().into_iter().flatten().filter(|(_, field)| !field.is_null()) {
            let row = self.table.iter().find(|row| row.0 == parent && row.1.contains(&name.as_str()));
            match row.map(|row| row.2) {
                Some(Implemented) if field.is_object() || field.is_array() => {
                    self.visit(field, &join(parent, name), &join(path, name));
                }
                Some(Implemented) => {}
                // Charts often write `options: {}`.
                Some(_) if json::is_empty(field) => {}
                support if support.unwrap_or(Refused) == self.wanted => self.found.push(join(path, name)),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_table_of_fields() {
        let kinds = [("GatewayClass", CLASS), ("Gateway", GATEWAY), ("Routes", ROUTE), ("BackendTLSPolicy", POLICY)];
        let rows = kinds.iter().flat_map(|(kind, table)| {
            table.iter().map(move |(parent, names, support)| {
                let parent = format!("spec.{parent}");
                format!("| {kind} | `{}` | `{}` | {support:?} |\n", parent.trim_end_matches('.'), names.join("`, `"))
            })
        });
        let table = format!("| --- | --- | --- | --- |\n{}\n", rows.collect::<String>());

        let page = include_str!("../../../../docs/networking/gateway-api.md");
        assert!(page.contains(&table), "docs/networking/gateway-api.md must contain:\n{table}");
    }
}
