//! Section `audit` of the configuration file. Without it nothing is recorded.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use api::quantity::Quantity;
use serde::Deserialize;
use server::audit::{AuditConfig, LogConfig, Policy, WebhookConfig};

use super::instance::Instance;
use super::private_files::private_dir;
use super::up::hand_over;

/// Name of the log in the server's data directory, if there is neither another path nor a webhook.
const LOG: &str = "audit.log";
/// Default size of a log; as kube-apiserver.
const SIZE_MAX: u64 = 100 << 20;
/// Default number of full logs, so that they cannot fill the disk.
const BACKUPS_MAX: usize = 10;

/// The section. Its keys are the flags of kube-apiserver without `audit`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct AuditSettings {
    policy_file: PathBuf,
    log_path: Option<PathBuf>,
    log_max_size: Option<String>,
    log_max_age: Option<String>,
    log_max_backup: Option<usize>,
    webhook_config_file: Option<PathBuf>,
}

impl AuditSettings {
    /// Reads the policy and the webhook's credentials, because the server may not read the files itself.
    pub(crate) fn resolve(&self) -> anyhow::Result<AuditConfig> {
        let policy = Policy::parse(&read(&self.policy_file).context("policyFile")?)
            .with_context(|| format!("policyFile: {}", self.policy_file.display()))?;
        let webhook = self.webhook_config_file.as_deref().map(|path| {
            let folder = path.parent().unwrap_or(Path::new(""));
            WebhookConfig::parse(&read(path)?, folder).with_context(|| path.display().to_string())
        });
        let webhook = webhook.transpose().context("webhookConfigFile")?;
        let log = match &self.log_path {
            None if webhook.is_some() => None,
            path => Some(self.log(path.as_deref())?),
        };
        Ok(AuditConfig { policy, log, webhook })
    }

    fn log(&self, path: Option<&Path>) -> anyhow::Result<LogConfig> {
        let size = self.log_max_size.as_deref().map(|text| {
            let quantity: Quantity = text.parse().with_context(|| format!("{text:?} is not a quantity"))?;
            u64::try_from(quantity.bytes()).ok().filter(|bytes| *bytes > 0).context("must be greater than zero")
        });
        let age = self.log_max_age.as_deref().map(|text| {
            let age = api::duration::parse(text).context("expected a duration such as 720h")?;
            Duration::try_from(age).context("expected a duration such as 720h")
        });
        Ok(LogConfig {
            // The server's working directory is its data directory.
            path: path.map(std::path::absolute).transpose()?.unwrap_or_else(|| LOG.into()),
            size_max: size.transpose().context("logMaxSize")?.unwrap_or(SIZE_MAX),
            age_max: age.transpose().context("logMaxAge")?.unwrap_or_default(),
            backups_max: self.log_max_backup.unwrap_or(BACKUPS_MAX),
        })
    }
}

/// Makes the folder of the log for the user of the server, unless it exists.
pub(crate) fn make_log_folder(instance: &Instance, audit: &AuditConfig) -> anyhow::Result<()> {
    let folder = audit.log.as_ref().and_then(|log| log.path.parent()).filter(|folder| folder.is_absolute());
    match folder.filter(|folder| !folder.exists()) {
        Some(folder) => private_dir(folder).and_then(|()| hand_over(instance, folder)).map(drop),
        None => Ok(()),
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}
