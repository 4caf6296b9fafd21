//! The time that a backup spends on the hooks and freezes of each namespace. A backup appears only when it ends, so without
//! a limit one namespace would keep all others from having one. Copying has no limit, because its time depends on the data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;
use std_ext::CollectBTree;

/// Annotation of a Namespace with its limit.
const TIMEOUT: &str = "backup.bireme.dev/hook-timeout";
/// The limit of other namespaces. It allows for both hooks of a pod.
const TIMEOUT_DEFAULT: Duration = Duration::from_mins(30);

/// The part of a Namespace that has its limit.
#[derive(Debug, Deserialize)]
pub(super) struct Namespace {
    metadata: Metadata,
}

#[derive(Debug, Deserialize)]
struct Metadata {
    name: String,
    annotations: Option<BTreeMap<String, String>>,
}

/// The limits of namespaces, and the time that each has used.
#[derive(Debug)]
pub(super) struct TimeLimits {
    /// The annotation of each namespace that has it.
    annotations: BTreeMap<String, String>,
    /// The limit without an annotation; `None` if all volumes are in one namespace, which then delays nobody else.
    default: Option<Duration>,
    spent: BTreeMap<String, Duration>,
}

/// Returns the namespace in the name of a volume. A Docker volume has none, and no limit: its owner controls the node.
fn namespace_of(volume: &str) -> Option<&str> {
    Some(volume.strip_prefix("pvc/")?.split_once('/')?.0)
}

impl TimeLimits {
    /// Creates the limits for a backup of the volumes with these names.
    pub(super) fn new<'a>(namespaces: Vec<Namespace>, volumes: impl Iterator<Item = &'a str>) -> Self {
        let annotation = |it: Namespace| Some((it.metadata.name, it.metadata.annotations?.remove(TIMEOUT)?));
        let owners: BTreeSet<Option<&str>> = volumes.map(namespace_of).collect_btree();
        Self {
            annotations: namespaces.into_iter().filter_map(annotation).collect_btree(),
            default: (owners.len() > 1).then_some(TIMEOUT_DEFAULT),
            spent: BTreeMap::new(),
        }
    }

    /// Returns the time that is left for a volume; `None` if it has no limit.
    ///
    /// # Errors
    /// If its namespace has no time left, or has an invalid limit.
    pub(super) fn remaining(&self, volume: &str) -> anyhow::Result<Option<Duration>> {
        let Some(namespace) = namespace_of(volume) else { return Ok(None) };
        let limit = match self.annotations.get(namespace) {
            Some(text) => match api::duration::parse(text.trim()).map(Duration::try_from) {
                Ok(Ok(limit)) => Some(limit),
                _ => anyhow::bail!("namespace {namespace}: {TIMEOUT} must be a duration such as 2h"),
            },
            None => self.default,
        };
        let Some(limit) = limit else { return Ok(None) };

        let remaining = limit.saturating_sub(self.spent.get(namespace).copied().unwrap_or_default());
        anyhow::ensure!(
            !remaining.is_zero(),
            "the hooks and freezes of namespace {namespace} took longer than {}: allow more with \
             `kubectl annotate --overwrite namespace {namespace} {TIMEOUT}=DURATION`",
            api::duration::format(limit)
        );
        Ok(Some(remaining))
    }

    /// Adds to the time of a volume's namespace.
    pub(super) fn spend(&mut self, volume: &str, time: Duration) {
        if let Some(namespace) = namespace_of(volume) {
            *self.spent.entry(namespace.to_owned()).or_default() += time;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn limits(volumes: &[&str]) -> TimeLimits {
        let namespace = |(name, limit): (&str, &str)| {
            serde_json::from_value(json!({"metadata": {"name": name, "annotations": {TIMEOUT: limit}}})).unwrap()
        };
        TimeLimits::new([("large", "2h"), ("typo", "long")].map(namespace).into(), volumes.iter().copied())
    }

    #[test]
    fn all_volumes_of_a_namespace_share_its_time() {
        let mut limits = limits(&["pvc/a/1", "pvc/b/1"]);
        limits.spend("pvc/a/1", Duration::from_mins(20));
        assert_eq!(limits.remaining("pvc/a/2").unwrap(), Some(Duration::from_mins(10)));

        limits.spend("pvc/a/2", Duration::from_mins(10));
        assert!(limits.remaining("pvc/a/3").unwrap_err().to_string().contains("namespace a took longer than 30m"));
        assert_eq!(limits.remaining("pvc/b/1").unwrap(), Some(TIMEOUT_DEFAULT));
        assert_eq!(limits.remaining("docker/node/1").unwrap(), None);
    }

    #[test]
    fn a_namespace_that_is_alone_has_only_the_limit_of_its_annotation() {
        assert_eq!(limits(&["pvc/a/1", "pvc/a/2"]).remaining("pvc/a/1").unwrap(), None);
        assert_eq!(limits(&["pvc/large/1"]).remaining("pvc/large/1").unwrap(), Some(Duration::from_hours(2)));
        assert!(
            limits(&["pvc/typo/1"]).remaining("pvc/typo/1").unwrap_err().to_string().contains("must be a duration")
        );
    }
}
