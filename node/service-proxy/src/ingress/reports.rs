//! Reads the reports of the proxy's processes, which are not trusted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use api::gateway::{DataKind, DataRef, NamespacedName};
use daemon::Reports;
use ingress::{Activity, ProxyReport, SecretData, Waiting};
use std_ext::CollectBTree;
use tokio::sync::watch;

use crate::context::Context;

/// Maximum number of characters of the reason why a Secret cannot be used.
const REASON_MAX: usize = 200;

/// The reasons why the certificates of Secrets cannot be served.
pub(super) type InvalidSecrets = BTreeMap<NamespacedName, String>;

fn parse(report: &[u8]) -> ProxyReport {
    serde_json::from_slice(report).unwrap_or_else(|error| {
        tracing::warn!(%error, "ignoring an invalid report of the Ingress proxy");
        ProxyReport::default()
    })
}

/// Returns those of the sent Secrets that the newest process cannot use.
pub(super) fn invalid_secrets(reports: &Reports, sent: &BTreeMap<DataRef, Arc<SecretData>>) -> InvalidSecrets {
    let invalid = reports.values().next_back().into_iter().flat_map(|report| parse(report).invalid_secrets);
    let invalid = invalid.filter(|(name, _)| sent.contains_key(&(DataKind::Secret, name.clone())));
    invalid.map(|(name, reason)| (name, reason.chars().take(REASON_MAX).collect())).collect_btree()
}

/// Adds the proxy's demand for Services that scale to zero to that of the node.
pub(super) async fn follow_demand(context: Arc<Context>, mut reports: watch::Receiver<Reports>, activity: Activity) {
    let mut services = context.services.changes();
    let mut waiting: BTreeMap<NamespacedName, Waiting> = BTreeMap::new();
    let mut demand = Vec::new();
    reports.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = reports.changed() => {
                demand = reports.borrow_and_update().values().flat_map(|report| parse(report).demand).collect();
            }
            // An adopted process reports before the Services are known.
            Ok(()) = services.changed(), if !demand.is_empty() => {}
            else => return,
        }

        let now = SystemTime::from(context.seam.now());
        let mut earlier = std::mem::take(&mut waiting);
        for (service, last_use) in demand.iter().filter(|(service, _)| context.services.is_on_demand(service)) {
            match last_use {
                Some(time) => activity.served_before(service, now.duration_since(*time).unwrap_or_default()),
                None => {
                    let client = earlier.remove(service).or_else(|| activity.wait(service));
                    waiting.extend(client.map(|client| (service.clone(), client)));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sent_secrets_of_the_newest_report_count() {
        let name = |name: &str| ("a".to_owned(), name.to_owned());
        let report =
            |invalid_secrets| serde_json::to_vec(&ProxyReport { invalid_secrets, demand: Vec::new() }).unwrap().into();
        let newest = vec![(name("site"), "x".repeat(5000)), (name("forged"), "y".to_owned())];
        let mut reports = Reports::from([(1, report(vec![(name("fixed"), "z".to_owned())])), (2, report(newest))]);
        let sent = ["site", "fixed"].map(|secret| ((DataKind::Secret, name(secret)), Arc::default())).into();
        assert_eq!(invalid_secrets(&reports, &sent), [(name("site"), "x".repeat(REASON_MAX))].into());

        reports.insert(3, b"\xff{".as_slice().into());
        assert!(invalid_secrets(&reports, &sent).is_empty());
    }
}
