//! Metrics of scheduled backups. The parent writes its results to a file, which the server reads when it is scraped.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::path::Path;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use serde::{Deserialize, Serialize};

use super::status::Task;

/// Name of the file in the server's directory. Each start rewrites it, so its format has no version.
pub(super) const FILE: &str = "backup-status.json";

/// Results by the name of their [`Task`].
pub(super) type BackupStatus = BTreeMap<String, DestinationStatus>;

/// Results of the backups to one destination.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct DestinationStatus {
    /// Time of the newest backup, in seconds since 1970; zero if there is none.
    pub(super) last_success: i64,
    /// Number of failed attempts since the start.
    pub(super) failures: u64,
}

/// Replaces the file. The directory belongs to the server's user, so no existing path in it is opened.
pub(super) fn publish(server_dir: &Path, status: &BackupStatus) -> io::Result<()> {
    file_io::write_atomically(&server_dir.join(FILE), &serde_json::to_vec(status)?, 0o644)
}

/// Reads the file in the server's working directory.
#[derive(Debug)]
pub struct BackupCollector;

impl Collector for BackupCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let status = fs::read(FILE).ok().and_then(|text| serde_json::from_slice::<BackupStatus>(&text).ok());
        let Some(mut status) = status else { return Ok(()) };

        // A check has its own interval, so an alert on the age of backups must not match it.
        if let Some(check) = status.remove(Task::Check.name()) {
            let name = "bireme_backup_check_last_success_timestamp_seconds";
            let help = "Time of the newest scheduled check that found no damage, in seconds since 1970";
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&check.last_success)?;

            let (name, help) = ("bireme_backup_check_failures", "Number of scheduled checks that failed");
            ConstCounter::new(check.failures).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Counter,
            )?)?;
        }

        let name = "bireme_backup_last_success_timestamp_seconds";
        let help = "Time of the newest scheduled backup, in seconds since 1970";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (destination, result) in &status {
            metric.encode_family(&[("destination", destination.as_str())])?.encode_gauge(&result.last_success)?;
        }

        let help = "Number of scheduled backups that failed";
        let mut metric = encoder.encode_descriptor("bireme_backup_failures", help, None, MetricType::Counter)?;
        for (destination, result) in &status {
            let labels = [("destination", destination.as_str())];
            ConstCounter::new(result.failures).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
