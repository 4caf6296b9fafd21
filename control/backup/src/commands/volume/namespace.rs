//! Brings back a namespace with its restrictions and, for `volume restore --objects`, its other objects.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::time::{Duration, Instant};

use anyhow::Context;
use api::json::{entries, items, text};
use api::storage::{Claim, DIRECTORY_PROVISIONER, Volume};
use api::view::View;
use backup_repository::Backup;
use cli::{CommandError, output};
use http::Method;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::catalog::{self, Catalog};
use super::objects::{self, Stage, as_new, collection_path, missing_settings};
use super::transfer::volume_path;
use super::warn;
use crate::cluster::Cluster;
use crate::encryption::Passphrase;
use crate::file::BackupFile;
use crate::inventory::claim_name;

/// Maximum time for the controller to count the usage of a new quota, and the interval of the checks.
const QUOTA_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Prefix of the labels with the Pod Security levels of a namespace.
const POD_SECURITY: &str = "pod-security.kubernetes.io/";

/// Reads the API objects of a backup.
pub(super) fn read_objects(catalog: &mut Catalog, backup: &Backup, passphrase: &Passphrase) -> anyhow::Result<View> {
    let extracted = catalog.extract_cluster_file(backup, passphrase)?;
    let file = BackupFile::open(extracted.path(), Some(passphrase))?;
    let keys = file.header.context("the backup has no keys")?.encryption_keys;
    Ok(store::backup::read_objects(file.objects, &keys)?)
}

pub(super) fn namespace_path(name: &str) -> String {
    format!("/api/v1/namespaces/{name}")
}

/// Returns a saved Namespace as a new object, which may have another name.
pub(super) fn saved_namespace(view: &View, saved_name: &str, name: &str) -> anyhow::Result<Option<Value>> {
    let Some(record) = view.find("", "namespaces", "", saved_name) else { return Ok(None) };
    let mut namespace = as_new(&record.to_value()?);
    namespace["metadata"]["name"] = json!(name);
    namespace["metadata"]["labels"]["kubernetes.io/metadata.name"] = json!(name);
    Ok(Some(namespace))
}

/// Creates a namespace with its labels, which may restrict its pods. An existing one gets the labels that it lacks.
pub(super) fn restore_namespace(cluster: &Cluster, saved: &Value, is_dry_run: bool) -> anyhow::Result<()> {
    let name = text(saved, "/metadata/name");
    let Some(existing) = cluster.find(&namespace_path(name))? else {
        if is_dry_run {
            return Ok(output::line(&format!("namespace {name} would be created"))?);
        }
        return match cluster.send(Method::POST, "/api/v1/namespaces", saved) {
            Err(CommandError::Server { code: 409, .. }) => restore_namespace(cluster, saved, false),
            created => created.map(drop).with_context(|| format!("cannot create the namespace {name}")),
        };
    };
    anyhow::ensure!(
        existing["metadata"]["deletionTimestamp"].is_null(),
        "namespace {name} is being deleted: try again afterwards"
    );

    for (label, level) in entries(saved, "/metadata/labels").filter(|(label, _)| label.starts_with(POD_SECURITY)) {
        if let Some(present) = existing["metadata"]["labels"].get(label).filter(|present| *present != level) {
            warn(&format!("namespace {name} keeps the label {label}={present}, which is {level} in the backup"));
        }
    }
    let Some(patch) = missing_settings(&existing, saved) else { return Ok(()) };
    if !is_dry_run {
        let patched = cluster.send(Method::PATCH, &namespace_path(name), &patch);
        patched.with_context(|| format!("cannot restore the labels of namespace {name}"))?;
    }
    let verb = if is_dry_run { "would get" } else { "got" };
    Ok(output::line(&format!("namespace {name} {verb} its missing labels and annotations: {}", patch["metadata"]))?)
}

/// A saved object, in the namespace that it is restored to.
struct SavedObject {
    resource: String,
    object: Value,
    /// A difference from the original that the user must know of. It continues a sentence about the object.
    note: Option<&'static str>,
}

impl SavedObject {
    fn name(&self) -> String {
        format!("{}/{}", self.resource, text(&self.object, "/metadata/name"))
    }

    fn path(&self) -> String {
        format!("{}/{}", collection_path(&self.resource, &self.object), text(&self.object, "/metadata/name"))
    }
}

/// The restore of a namespace's objects.
pub(super) struct NamespaceRestore<'a> {
    cluster: &'a Cluster,
    namespace: Value,
    /// In the order of creation.
    objects: Vec<SavedObject>,
    /// The PersistentVolumes of the backup, by name.
    volumes: BTreeMap<String, Volume>,
    /// The PVCs whose files the backup has, or has missed.
    backed_up: BTreeSet<String>,
    is_copy: bool,
    is_dry_run: bool,
    /// The present UID of each object by its saved one.
    uids: BTreeMap<String, Value>,
    /// Positions of the objects that have been created.
    created: Vec<usize>,
    failures: String,
}

impl<'a> NamespaceRestore<'a> {
    /// Reads a namespace from the first of the backups that has it. It is restored under the second name.
    pub(super) fn read(
        cluster: &'a Cluster,
        catalog: &mut Catalog,
        backups: &[Backup],
        passphrase: &Passphrase,
        [saved_name, name]: [&str; 2],
        is_dry_run: bool,
    ) -> anyhow::Result<Self> {
        for backup in backups {
            let view = read_objects(catalog, backup, passphrase)?;
            let Some(namespace) = saved_namespace(&view, saved_name, name)? else { continue };
            let (is_copy, mut objects, mut volumes) = (saved_name != name, Vec::new(), BTreeMap::new());

            for record in view.iter() {
                let resource = record.key.plural();
                if record.key.is_resource("", "persistentvolumes") {
                    volumes.insert(record.key.name().to_owned(), Volume::of(&record.to_value()?));
                } else if record.key.namespace() == saved_name {
                    let mut object = record.to_value()?;
                    let note = is_copy.then(|| objects::move_to_namespace(resource, &mut object, name)).flatten();
                    objects.push(SavedObject { resource: resource.to_owned(), object, note });
                }
            }
            objects.retain(|it| objects::is_restored(&it.resource, &it.object));
            // A RoleBinding is refused before its Role exists, unless its creator may grant everything.
            objects.sort_by_key(|it| (Stage::of(&it.resource), it.resource == "rolebindings"));

            output::line(&format!("the objects of namespace {name} are from {}", catalog::describe(backup)))?;
            if objects.iter().all(|it| Stage::of(&it.resource) != Stage::Workloads) {
                warn(&format!(
                    "that backup has no workloads in namespace {saved_name}: --backup ID chooses an earlier one"
                ));
            }

            let (prefix, inventory) = (claim_name(saved_name, ""), catalog.inventory(backup)?);
            let backed_up = inventory
                .volumes
                .iter()
                .filter_map(|it| Some(it.name.strip_prefix(&prefix)?.to_owned()))
                .collect_btree();
            let (uids, created, failures) = Default::default();
            return Ok(Self {
                cluster,
                namespace,
                objects,
                volumes,
                backed_up,
                is_copy,
                is_dry_run,
                uids,
                created,
                failures,
            });
        }
        anyhow::bail!("no backup has the namespace {saved_name}")
    }

    /// Creates the namespace, and the objects that must be there before any of its volumes.
    pub(super) fn begin(&mut self) -> anyhow::Result<()> {
        restore_namespace(self.cluster, &self.namespace, self.is_dry_run)?;
        self.create_stages(..=Stage::Isolation)?;
        anyhow::ensure!(
            self.failures.is_empty(),
            "nothing was restored, because these restrictions failed:{}",
            self.failures
        );
        Ok(())
    }

    /// Creates the other objects. No user and no workload comes back while a restriction is missing.
    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        self.create_stages(Stage::Data..=Stage::Data)?;
        let earlier_failures = self.failures.len();
        self.create_stages(Stage::Limits..=Stage::Limits)?;
        let is_restricted = self.failures.len() == earlier_failures;
        if is_restricted {
            self.wait_for_quotas()?;
            self.create_stages(Stage::Access..)?;
        }

        if !self.is_dry_run {
            self.connect_owners()?;
            let (count, name) = (self.created.len(), text(&self.namespace, "/metadata/name"));
            output::line(&format!("created {count} objects in namespace {name}"))?;
        }
        let note = if is_restricted { "" } else { ", and therefore no RoleBindings and workloads" };
        anyhow::ensure!(self.failures.is_empty(), "these objects were not restored{note}:{}", self.failures);
        Ok(())
    }

    fn create_stages(&mut self, stages: impl RangeBounds<Stage>) -> anyhow::Result<()> {
        for position in 0..self.objects.len() {
            let saved = &self.objects[position];
            if !stages.contains(&Stage::of(&saved.resource)) {
                continue;
            }
            if self.is_copy && objects::is_route(&saved.resource) {
                output::line(&format!(
                    "skipping {}: it would compete with the original for its traffic",
                    saved.name()
                ))?;
                continue;
            }

            match self.create(saved) {
                Ok((uid, is_new)) => {
                    self.uids.insert(text(&saved.object, "/metadata/uid").to_owned(), uid);
                    self.created.extend(is_new.then_some(position));
                }
                Err(error) => self.failures += &format!("\n  {}: {error:#}", saved.name()),
            }
        }
        Ok(())
    }

    /// Creates an object unless it exists. Returns its UID, and whether it is new.
    fn create(&self, saved: &SavedObject) -> anyhow::Result<(Value, bool)> {
        let (cluster, name) = (self.cluster, saved.name());
        if let Some(existing) = cluster.find(&saved.path())? {
            return self.keep(saved, &existing);
        }

        let mut object = objects::prepare(&saved.resource, &saved.object);
        let note = match saved.resource.as_str() {
            "persistentvolumeclaims" if self.is_dry_run && self.backed_up.contains(text(&object, "/metadata/name")) => {
                None
            }
            "persistentvolumeclaims" => self.choose_volume(&saved.object, &mut object)?,
            _ => saved.note,
        };
        if self.is_dry_run {
            let note = note.map(|note| format!(", and {note}")).unwrap_or_default();
            return Ok(output::line(&format!("{name} would be created{note}")).map(|()| (Value::Null, true))?);
        }

        match cluster.send(Method::POST, &collection_path(&saved.resource, &object), &object) {
            // A controller was faster, as with the default ServiceAccount.
            Err(error @ CommandError::Server { code: 409, .. }) => {
                self.keep(saved, &cluster.find(&saved.path())?.ok_or(error)?)
            }
            created => {
                let uid = created?["metadata"]["uid"].take();
                note.iter().try_for_each(|note| output::line(&format!("{name} {note}")))?;
                Ok((uid, true))
            }
        }
    }

    /// Accepts an existing object. The ServiceAccount `default` comes from a controller, so it gets its saved settings.
    fn keep(&self, saved: &SavedObject, existing: &Value) -> anyhow::Result<(Value, bool)> {
        anyhow::ensure!(
            existing["metadata"]["deletionTimestamp"].is_null(),
            "it is being deleted: try again afterwards"
        );
        match missing_settings(existing, &saved.object).filter(|_| saved.name() == "serviceaccounts/default") {
            Some(patch) if self.is_dry_run => output::line(&format!("{} would get {patch}", saved.name()))?,
            Some(patch) => drop(self.cluster.send(Method::PATCH, &saved.path(), &patch)?),
            None => {}
        }
        Ok((existing["metadata"]["uid"].clone(), false))
    }

    /// Decides on the volume of a PVC whose files this command has not restored. Returns a note for the user.
    fn choose_volume(&self, saved: &Value, object: &mut Value) -> anyhow::Result<Option<&'static str>> {
        let claim = Claim::of(saved);
        let Some(former) = self.volumes.get(&claim.volume).filter(|_| claim.is_bind_completed) else {
            anyhow::ensure!(!claim.is_bind_completed, "it had lost its volume: restore it from an earlier backup");
            return Ok(None);
        };
        anyhow::ensure!(!self.backed_up.contains(&claim.name), "its files were not restored: restore it by name first");

        let present = self.cluster.find(&volume_path(&claim.volume))?.map(|volume| Volume::of(&volume));
        let is_reusable = |volume: &Volume| {
            let is_reserved =
                volume.claim.as_ref().is_none_or(|it| (&it.namespace, &it.name) == (&claim.namespace, &claim.name));
            is_reserved && !volume.is_deleting && !self.is_copy
        };
        if let Some(volume) = present.filter(is_reusable) {
            if volume.claim.is_some() && !self.is_dry_run {
                let patch = json!({"spec": {"claimRef": {"uid": null, "resourceVersion": null}}});
                self.cluster.send(Method::PATCH, &volume_path(&volume.name), &patch)?;
            }
            return Ok(Some("gets its retained PersistentVolume, whose files are not in the backup"));
        }

        anyhow::ensure!(
            former.provisioner == DIRECTORY_PROVISIONER || (self.is_copy && !former.provisioner.is_empty()),
            "its files are not in the backup, and it cannot have its PersistentVolume {}: create the PVC with a volume",
            claim.volume
        );
        object["spec"]["volumeName"] = Value::Null;
        Ok(Some("gets a new, empty volume, because its files are not in the backup"))
    }

    /// A quota refuses new objects until its usage has been counted.
    fn wait_for_quotas(&self) -> anyhow::Result<()> {
        let (started, quotas) = (Instant::now(), self.created.iter().map(|position| &self.objects[*position]));
        for quota in quotas.filter(|it| it.resource == "resourcequotas" && !self.is_dry_run) {
            let is_pending = |it: Value| entries(&it, "/spec/hard").next().is_some() && it["status"]["hard"].is_null();
            while self.cluster.find(&quota.path())?.is_some_and(is_pending) {
                anyhow::ensure!(
                    started.elapsed() < QUOTA_TIMEOUT,
                    "{} has no status: repeat the command",
                    quota.name()
                );
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    fn connect_owners(&self) -> anyhow::Result<()> {
        for saved in self.created.iter().map(|position| &self.objects[*position]) {
            let renew = |owner: &Value| {
                let mut owner = owner.clone();
                owner["uid"] = self.uids.get(text(&owner, "/uid"))?.clone();
                Some(owner)
            };
            let owners: Vec<Value> =
                items(&saved.object, "/metadata/ownerReferences").iter().filter_map(renew).collect();
            if !owners.is_empty() {
                self.cluster.send(Method::PATCH, &saved.path(), &json!({"metadata": {"ownerReferences": owners}}))?;
            }
        }
        Ok(())
    }
}
