//! Annotations that grant what a container used or was denied, as lines of YAML.

use std::collections::BTreeSet;

use api::json::{items, text};
use api::wasm_grants::secret_grants;
use serde_json::Value;
use std_ext::CollectBTree;
use wasm::{AccessKind, AccessRecord, LISTEN_PREFIX};

/// Stands for a Secret and its key, which only the user knows.
const SECRET_PLACEHOLDER: &str = "SECRET/KEY";

/// Stands for the name of a ConfigMap.
const CONFIG_MAP_PLACEHOLDER: &str = "CONFIGMAP";

/// A granted ConfigMap.
pub(super) struct ConfigMapKeys {
    pub(super) name: String,
    /// `None` if they are not known.
    pub(super) keys: Option<BTreeSet<String>>,
}

/// The current grants of a container, and its accesses.
pub(super) struct ContainerGrants<'a> {
    /// The container in the pod's spec.
    pub(super) container: &'a Value,
    /// The pod's annotations.
    pub(super) annotations: &'a Value,
    /// In the order of their annotation.
    pub(super) config_maps: &'a [ConfigMapKeys],
    pub(super) record: &'a AccessRecord,
}

impl ContainerGrants<'_> {
    /// Returns the annotations, each after its comments.
    pub(super) fn lines(&self) -> Vec<String> {
        let kinds: BTreeSet<AccessKind> = self.record.lists.iter().map(|list| list.kind).collect_btree();
        let lines: Vec<String> = kinds.into_iter().flat_map(|kind| self.lines_of(kind)).collect();
        if lines.is_empty() {
            return vec![format!("# Container {} has used nothing that needs a grant.", text(self.container, "/name"))];
        }
        lines
    }

    fn lines_of(&self, kind: AccessKind) -> Vec<String> {
        let key = format!("{}{}", kind.annotation(), text(self.container, "/name"));
        let (used, denied) = (self.names(kind, true), self.names(kind, false));
        let mut lines: Vec<String> = denied.iter().map(|name| denial(kind, name)).collect();
        if self.record.lists.iter().any(|list| list.kind == kind && list.overflowed) {
            lines.push(format!("# INCOMPLETE: the record for {key} overflowed, so names are missing."));
        }

        let names = used.union(&denied).copied();
        let values: Vec<String> = match kind {
            AccessKind::Config => self.config_map_names(&used, &denied),
            // Only this grant allows listening on a port that the container does not declare.
            AccessKind::Socket if used.iter().any(|name| name.starts_with(LISTEN_PREFIX)) => {
                lines.push("# It listened on a port that is not a containerPort, which needs \"true\".".to_owned());
                vec!["true".to_owned()]
            }
            _ => {
                let names = names.filter(|name| kind != AccessKind::Socket || !name.starts_with(LISTEN_PREFIX));
                let (literal, other): (Vec<&str>, Vec<&str>) = names.partition(|name| is_literal(name));
                let note = |name| format!("# Left out: {name:?} has characters that would change the grant's meaning.");
                lines.extend(other.into_iter().map(note));
                literal.into_iter().map(|name| self.grant_item(kind, &key, name)).collect()
            }
        };

        if !values.is_empty() {
            lines.push(format!("{key}: {}", Value::from(values.join(","))));
        }
        lines
    }

    /// Returns the recorded names, without the ports that need no grant.
    fn names(&self, kind: AccessKind, allowed: bool) -> BTreeSet<&str> {
        let ports =
            items(self.container, "/ports").iter().map(|port| format!("{LISTEN_PREFIX}{}", port["containerPort"]));
        let declared: Vec<String> = ports.filter(|_| kind == AccessKind::Socket && allowed).collect();
        let names = self.record.list(kind, allowed).into_iter().flat_map(|list| &list.names);
        names.filter(|name| !declared.contains(name)).map(String::as_str).collect_btree()
    }

    /// Returns the item of the annotation `key` that grants a name.
    fn grant_item(&self, kind: AccessKind, key: &str, name: &str) -> String {
        if kind != AccessKind::Secret {
            return name.to_owned();
        }
        let grants = secret_grants(text(&self.annotations[key], "")).flatten();
        match grants.filter(|grant| grant.name == name).last() {
            Some(grant) => format!("{name}={}/{}", grant.secret, grant.key),
            None => format!("{name}={SECRET_PLACEHOLDER}"),
        }
    }

    /// Returns the ConfigMaps that have supplied a used key, or may have.
    fn config_map_names(&self, used: &BTreeSet<&str>, denied: &BTreeSet<&str>) -> Vec<String> {
        // A key that the ConfigMaps lack is usually optional, so it needs a placeholder only if there is none.
        if self.config_maps.is_empty() && !denied.is_empty() {
            return vec![CONFIG_MAP_PLACEHOLDER.to_owned()];
        }

        let mut remaining = used.clone();
        let mut names = Vec::new();
        // Later ConfigMaps override earlier ones.
        for ConfigMapKeys { name, keys } in self.config_maps.iter().rev() {
            let before = remaining.len();
            remaining.retain(|key| !keys.as_ref().is_some_and(|keys| keys.contains(*key)));
            if remaining.len() < before || keys.is_none() && before > 0 {
                names.insert(0, name.clone());
            }
        }
        names
    }
}

/// Returns the comment for a denied access. The guest has chosen the name, so it is escaped.
fn denial(kind: AccessKind, name: &str) -> String {
    match (kind, name.strip_prefix(LISTEN_PREFIX).and_then(|port| port.parse::<u16>().ok())) {
        (AccessKind::Socket, Some(port)) => {
            format!("# DENIED: listening on port {port}; declare it as a containerPort")
        }
        (AccessKind::Socket, None) if name == "name-lookup" => "# DENIED: DNS lookups".to_owned(),
        (AccessKind::Secret, _) => format!("# DENIED: secret {name:?}; replace {SECRET_PLACEHOLDER} with its source"),
        _ => format!("# DENIED: {} {name:?}", kind.noun()),
    }
}

/// Whether a name grants only itself in an annotation: it has no separator and no wildcard.
fn is_literal(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| (c.is_ascii_graphic() || c.is_alphanumeric()) && !",=*>".contains(c))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lines(accesses: &[(AccessKind, &str, bool)], config_maps: &[ConfigMapKeys]) -> Vec<String> {
        let mut record = AccessRecord::default();
        for (kind, name, allowed) in accesses {
            record.insert(*kind, name, *allowed);
        }
        let container = &json!({"name": "app", "ports": [{"containerPort": 80}]});
        let annotations = &json!({"wasm.bireme.dev/secrets.app": "token=keys/one, unused=keys/two"});
        ContainerGrants { container, annotations, config_maps, record: &record }.lines()
    }

    #[test]
    fn used_and_denied_names_become_annotations() {
        let accesses = [
            (AccessKind::Secret, "token", true),
            (AccessKind::Secret, "password", false),
            (AccessKind::Host, "b:443", true),
            (AccessKind::Host, "a:80", false),
            (AccessKind::Socket, "listen:80", true),
            (AccessKind::Socket, "listen:81", false),
            (AccessKind::Socket, "[fd00::1]:53", true),
        ];
        let expected = [
            "# DENIED: host \"a:80\"",
            "wasm.bireme.dev/outgoing-hosts.app: \"a:80,b:443\"",
            "# DENIED: listening on port 81; declare it as a containerPort",
            "wasm.bireme.dev/sockets.app: \"[fd00::1]:53\"",
            "# DENIED: secret \"password\"; replace SECRET/KEY with its source",
            "wasm.bireme.dev/secrets.app: \"password=SECRET/KEY,token=keys/one\"",
        ];
        assert_eq!(lines(&accesses, &[]), expected);
        assert_eq!(lines(&[(AccessKind::Socket, "listen:81", true)], &[])[1], "wasm.bireme.dev/sockets.app: \"true\"");
        assert_eq!(lines(&[], &[]), ["# Container app has used nothing that needs a grant."]);
    }

    #[test]
    fn a_guest_cannot_widen_a_grant_or_add_lines() {
        for name in ["*", "a,b", "orders.>", "a=keys/two", "a\nb: c", "a\u{2028}b", ""] {
            let lines = lines(&[(AccessKind::Publish, name, false)], &[]);
            assert!(lines.iter().all(|line| line.starts_with('#') && !line.contains(['\n', '\u{2028}'])), "{lines:?}");
        }
    }

    #[test]
    fn an_overflow_is_reported() {
        let lines = lines(&[(AccessKind::KeyValue, &"x".repeat(1000), true)], &[]);
        assert_eq!(
            lines,
            ["# INCOMPLETE: the record for wasm.bireme.dev/key-value.app overflowed, so names are missing."]
        );
    }

    #[test]
    fn only_config_maps_that_may_have_supplied_a_key_stay() {
        let map = |name: &str, key: Option<&str>| ConfigMapKeys {
            name: name.to_owned(),
            keys: key.map(|key| [key.to_owned()].into()),
        };
        let maps =
            [map("overridden", Some("a")), map("used", Some("a")), map("unused", Some("b")), map("unknown", None)];
        assert_eq!(lines(&[(AccessKind::Config, "a", true)], &maps), ["wasm.bireme.dev/config.app: \"used,unknown\""]);
        assert_eq!(lines(&[(AccessKind::Config, "a", false)], &[])[1], "wasm.bireme.dev/config.app: \"CONFIGMAP\"");
    }
}
