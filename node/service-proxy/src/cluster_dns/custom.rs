//! Follows the ConfigMap `kube-system/coredns-custom`, and keeps its last valid data in a file for the next agent.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dns::custom::Files;
use dns::{CustomRules, CustomSettings};
use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Client, ResourceExt};
use node_client::api_watch::{ApiWatch, Change};
use node_client::events::EventRecorder;
use node_client::raw_object::RawApi;
use seam::Seam;

use super::{DNS_SERVICE, NodeDns, saved, settings};

const NAME: &str = "coredns-custom";
/// Version of the file's format.
const VERSION: u8 = 1;
/// Wait after a failed list or watch. An older control plane refuses them until it is upgraded.
const RETRY: Duration = Duration::from_secs(5);
/// Maximum number of Events about one version of the ConfigMap. The recorder would merge ten.
const EVENTS_MAX: usize = 8;

/// The file beside that of the names.
fn path(names_file: &Path) -> PathBuf {
    names_file.with_extension("custom")
}

/// Reads what an earlier agent has saved.
pub(super) fn read(names_file: &Path) -> Arc<Files> {
    Arc::new(saved::read_versioned(&path(names_file), VERSION).unwrap_or_default())
}

/// Keeps the custom settings up to date.
pub(super) async fn follow(dns: NodeDns, seam: Seam, client: Client, events: EventRecorder) {
    let api = RawApi::namespaced::<ConfigMap>(&client, DNS_SERVICE.0);
    let mut changes = ApiWatch::new(api).named(NAME).retry_after(RETRY).start(&seam);
    let mut follower = Follower { dns, seam, seen: None };
    while let Some(batch) = changes.next().await {
        follower.apply(batch, |config_map, reason, message| settings::warn(&events, config_map, reason, message)).await;
    }
}

struct Follower {
    dns: NodeDns,
    seam: Seam,
    /// Uid and data of the last version, whose problems have been reported.
    seen: Option<(Option<String>, Files)>,
}

impl Follower {
    async fn apply(&mut self, mut batch: Vec<Change<ConfigMap>>, warn: impl Fn(&ConfigMap, &'static str, String)) {
        // Only the first list can be empty because the ConfigMap is absent.
        if batch.is_empty() && self.seen.is_some() {
            return;
        }
        let config_map = batch.pop().and_then(|change| change.object).unwrap_or_default();
        let version = (config_map.uid(), files(&config_map));
        if self.seen.as_ref() == Some(&version) {
            return;
        }
        let settings = CustomSettings { files: version.1.clone(), ..CustomSettings::default() };
        self.seen = Some(version);

        let parsed =
            seam::blocking(move || CustomRules::parse(&settings).map(|(_, unsupported)| (unsupported, settings.files)));
        let (unsupported, files) = match parsed.await {
            Ok(parsed) => parsed,
            Err(error) => {
                return warn(
                    &config_map,
                    "InvalidDNSConfig",
                    format!("{error}; the previous settings remain in effect"),
                );
            }
        };
        for (problem, number) in unsupported.iter().zip(1..=EVENTS_MAX) {
            let further = unsupported.len() - number;
            let rest = if number == EVENTS_MAX && further > 0 {
                format!(" (and {further} more problems)")
            } else {
                String::new()
            };
            warn(&config_map, "UnsupportedDNSConfig", format!("{problem}{rest}"));
        }

        if *self.dns.0.settings.borrow().custom != files {
            // The file comes first, so that the next agent never takes a running process back to older settings.
            saved::write_encoded(&self.seam, &path(&self.dns.0.file), postcard::to_vec(&(VERSION, &files))).await;
            self.dns.0.settings.send_modify(|settings| settings.custom = Arc::new(files));
        }
    }
}

/// Returns the keys of the ConfigMap as a volume would have them. kubectl stores a file that is not UTF-8 as binary data.
fn files(config_map: &ConfigMap) -> Files {
    let binary = config_map.binary_data.iter().flatten();
    let binary = binary.map(|(key, bytes)| (key.clone(), String::from_utf8_lossy(&bytes.0).into_owned()));
    let mut files = config_map.data.clone().unwrap_or_default();
    files.extend(binary);
    files
}

impl NodeDns {
    /// The custom part of the process's configuration.
    pub(super) fn custom_settings(&self, files: &Files) -> CustomSettings {
        if files.is_empty() {
            return CustomSettings::default();
        }
        let node_addresses = self.0.wanted.borrow().clone();
        CustomSettings { files: files.clone(), node_addresses, own_addresses: self.own_addresses() }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::cluster_dns::tests::{applied, node_dns};

    fn version(text: &str) -> Vec<Change<ConfigMap>> {
        let object =
            serde_json::json!({"metadata": {"namespace": "kube-system", "name": NAME}, "data": {"a.override": text}});
        vec![applied(serde_json::from_value(object).unwrap())]
    }

    /// Returns the text that the process gets after a batch, and the Events.
    async fn apply(follower: &mut Follower, batch: Vec<Change<ConfigMap>>) -> (Option<String>, Vec<String>) {
        let events = Mutex::new(Vec::new());
        follower.apply(batch, |_, reason, message| events.lock().push(format!("{reason} {message}"))).await;
        (follower.dns.configuration(false).unwrap().custom.files.remove("a.override"), events.into_inner())
    }

    #[tokio::test]
    async fn the_last_valid_data_survives_errors_and_restarts_until_the_configmap_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let start = || Follower { dns: node_dns(&directory), seam: Seam::real(), seen: None };
        let valid = Some("log".to_owned());
        assert_eq!(apply(&mut start(), version("log")).await, (valid.clone(), vec![]));

        let mut restarted = start();
        assert_eq!(restarted.dns.configuration(false).unwrap().custom.files.len(), 1);
        let event = "InvalidDNSConfig a.override, line 2: expected a \"}\" that closes this block; the previous settings remain in effect";
        assert_eq!(apply(&mut restarted, version("\nhosts {")).await, (valid.clone(), vec![event.to_owned()]));
        assert_eq!(apply(&mut restarted, version("\nhosts {")).await, (valid, vec![]));

        // It is deleted while no agent runs.
        assert_eq!(apply(&mut start(), Vec::new()).await, (None, vec![]));
        assert_eq!(start().dns.configuration(false).unwrap().custom, CustomSettings::default());
    }

    #[tokio::test]
    async fn many_problems_cause_few_events() {
        let directory = tempfile::tempdir().unwrap();
        let mut follower = Follower { dns: node_dns(&directory), seam: Seam::real(), seen: None };
        let (text, events) = apply(&mut follower, version(&"whoami\n".repeat(20))).await;
        assert!(text.is_some());
        assert_eq!(events.len(), EVENTS_MAX);
        assert!(events[7].starts_with("UnsupportedDNSConfig a.override, line 8: \"whoami\""), "{events:?}");
        assert!(events[7].ends_with("(and 12 more problems)"), "{events:?}");

        let deleted = Change { object: None, ..version("").remove(0) };
        assert_eq!(apply(&mut follower, vec![deleted]).await, (None, vec![]));
    }
}
