//! Restores what a cluster needs beside its objects: keys, address ranges and the configuration file.

use std::fs::{self, File};
use std::io::Write;
use std::num::NonZeroU64;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;
use api::ip_range::IpRange;
use api::view::View;
use api::{pod_cidr, service_cidr};
use backup::file::BackupFile;
use backup::settings::SavedSettings;
use cli::arguments::Restore;
use seam::EncryptionKeys;
use server::full_backup::Header;
use store::StoreConfig;

use crate::roles::addresses::{Cidr, Ranges};
use crate::roles::instance::Instance;
use crate::roles::private_files::write_private_durably;
use crate::roles::settings::read_keys;
use crate::roles::up::hand_over;

/// Name of the restored configuration file in the data directory.
const CONFIG_FILE: &str = "restored.yaml";

/// Prepares the data directory and the store's configuration, and returns notes for the user.
///
/// This precedes the objects, because a server that finds a store without keys generates new ones. It changes nothing
/// unless the whole backup is intact, and can be repeated after an interruption.
pub(super) fn restore(
    mut file: BackupFile,
    options: &Restore,
    instance: &mut Instance,
    config: &mut StoreConfig,
) -> anyhow::Result<Vec<String>> {
    store::backup::ensure_no_store(config, &seam::Seam::real())?;
    let pki = instance.server_dir().join("pki");

    let Some(header) = file.header.take() else {
        config.keys = read_keys(options.key_file.as_deref())?;
        if server::pki::exists(&pki) {
            return Ok(Vec::new());
        }
        if let Some(ranges) = ranges_of(&store::backup::read_objects(file.objects, &config.keys)?) {
            instance.set_ranges(ranges)?;
        }
        let note = "this backup has no keys, so the cluster gets new CAs: use its new kubeconfig, and start the other \
                    nodes with --join and a new --token";
        return Ok(vec![note.to_owned()]);
    };

    file.verify()?;
    let settings: SavedSettings = serde_json::from_value(header.settings.clone()).context("invalid settings")?;
    let ranges: Ranges = serde_json::from_value(header.network.clone()).context("invalid address ranges")?;
    check_existing_keys(&pki, &header)?;
    config.keys = restore_encryption_keys(&header.encryption_keys, options.key_file.as_deref())?;
    config.history_events = settings.watch_history_events.map_or(config.history_events, NonZeroU64::get);

    instance.set_ranges(ranges)?;
    if !server::pki::exists(&pki) {
        server::pki::install(&pki, &header.keys)?;
    }
    hand_over(instance, &pki)?;
    // The names in the backup came from a server, which must not choose whose files change their owner.
    for entry in fs::read_dir(&pki).with_context(|| format!("cannot read {}", pki.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            hand_over(instance, &entry.path())?;
        }
    }

    let mut notes = vec!["the keys were restored, so existing nodes and kubeconfigs stay valid".to_owned()];
    if let Some(text) = settings.config_file {
        let path = instance.data.join(CONFIG_FILE);
        write_private_durably(&path, &text)?;
        notes.push(format!("the configuration file is in {}: review it, and pass it with --config", path.display()));
    }
    if let Some(path) = options.key_file.as_deref().filter(|_| config.keys.encrypts_new_files()) {
        notes.push(format!("the data is encrypted at rest: set encryption.keyFile to {}", path.display()));
    }
    Ok(notes)
}

/// Refuses to replace the keys of another cluster.
fn check_existing_keys(pki: &Path, header: &Header) -> anyhow::Result<()> {
    let is_same = |(name, text): (&String, &String)| fs::read_to_string(pki.join(name)).is_ok_and(|own| own == *text);
    anyhow::ensure!(
        !pki.exists() || header.keys.iter().all(is_same),
        "{} does not have the keys of the backup: move that directory away, or choose another --data-dir",
        pki.display(),
    );
    Ok(())
}

/// Returns the keys of encryption at rest. An existing key file is used as it is; a missing one gets the backup's keys.
fn restore_encryption_keys(saved: &EncryptionKeys, key_file: Option<&Path>) -> anyhow::Result<EncryptionKeys> {
    let Some(path) = key_file else {
        // There is no default, because a key in the data directory would be stolen together with the data.
        anyhow::ensure!(
            !saved.encrypts_new_files(),
            "the cluster uses encryption at rest: pass --key-file with a path outside the data directory, and the key \
             from the backup is written there",
        );
        return Ok(saved.clone());
    };

    if !path.exists() {
        let write = || {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
            file.write_all(saved.to_text().as_bytes())?;
            file.sync_all()?;
            file_io::sync_parent(path)
        };
        write().with_context(|| format!("cannot write {}", path.display()))?;
    }
    let keys = read_keys(Some(path))?;
    anyhow::ensure!(
        keys.can_decrypt(saved),
        "{} does not contain the key of the backup: pass --key-file with a path that does not exist yet",
        path.display(),
    );
    Ok(keys)
}

/// Returns the ranges with which a cluster was created, according to its objects.
fn ranges_of(objects: &View) -> Option<Ranges> {
    let pods = objects.find("", "configmaps", pod_cidr::NAMESPACE, pod_cidr::NAME)?.to_value().ok()?;
    let services = objects.find(service_cidr::GROUP, service_cidr::PLURAL, "", service_cidr::DEFAULT_NAME)?;
    let services = services.to_value().ok()?;

    let pods = first_of_each_family(pods["data"][pod_cidr::RANGES_KEY].as_str()?.split(','));
    let services = first_of_each_family(services["spec"]["cidrs"].as_array()?.iter().filter_map(|cidr| cidr.as_str()));
    (!pods.is_empty() && !services.is_empty()).then_some(Ranges { pods, services })
}

/// Leaves out the ranges that administrators have added later.
fn first_of_each_family<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<Cidr> {
    let mut ranges: Vec<Cidr> = Vec::new();
    for range in texts.filter_map(|text| IpRange::parse(text.trim())) {
        if ranges.iter().all(|(address, _)| address.is_ipv4() != range.address.is_ipv4()) {
            ranges.push((range.address, range.prefix_length));
        }
    }
    ranges
}
