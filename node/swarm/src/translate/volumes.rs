//! Mounts, secrets and configs as the volumes of a pod.

use std::collections::BTreeSet;
use std::path::Path;

use api::docker_swarm::NAMESPACE;
use docker::error::{Error, Result};
use docker::orchestrator::SwarmKind;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::placement::HOSTNAME;
use super::{Context, non_zero};
use crate::model::{FileTarget, Mount, ServiceSpec};
use crate::names::{self, CONTENT, ENGINE, KIND};
use crate::object::{self, CLAIMS, Object, VOLUMES};
use crate::record::{DataFile, Node};

/// Size that the PVC of a named volume requests. The default StorageClass does not enforce it.
const CLAIM_SIZE: &str = "1Gi";
/// Paths that stand for the socket of this engine.
const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
/// Mode of a tmpfs.
const TMPFS_MODE: u32 = 0o1777;
/// The bit of a mode that lets everybody read.
const WORLD_READABLE: u32 = 0o004;

/// The volumes of a pod.
#[derive(Debug, Default)]
pub(super) struct Volumes {
    /// Items of the pod's `volumes`.
    pub(super) sources: Vec<Value>,
    /// Items of the container's `volumeMounts`.
    pub(super) mounts: Vec<Value>,
    pub(super) claims: Vec<Object>,
    /// Names of the volumes that start with the files of the image.
    pub(super) populated: Vec<String>,
}

pub(super) fn translate(context: &Context<'_>) -> Result<Volumes> {
    let (container, inventory) = (context.spec.container(), context.inventory);
    let mut volumes = Volumes::default();
    for mount in &container.mounts {
        volumes.add_mount(mount, context)?;
    }

    for reference in &container.secrets {
        let secret = find(&inventory.secrets, SwarmKind::Secret, &reference.secret_id)?;
        let (items, mount) = single_file(reference.file.as_ref(), "/run/secrets")?;
        volumes.add(json!({"secret": {"secretName": secret.object_name(), "items": items}}), mount);
    }
    for reference in &container.configs {
        let config = find(&inventory.configs, SwarmKind::Config, &reference.config_id)?;
        let (items, mount) = single_file(reference.file.as_ref(), "/")?;
        volumes.add(json!({"configMap": {"name": config.object_name(), "items": items}}), mount);
    }
    Ok(volumes)
}

impl Volumes {
    fn next_name(&self) -> String {
        format!("volume-{}", self.sources.len())
    }

    fn add(&mut self, mut source: Value, mut mount: Value) {
        let name = self.next_name();
        (source["name"], mount["name"]) = (name.as_str().into(), name.into());
        self.sources.push(source);
        self.mounts.push(mount);
    }

    fn add_mount(&mut self, mount: &Mount, context: &Context<'_>) -> Result<()> {
        let (bind, tmpfs) = (&mount.bind_options, &mount.tmpfs_options);
        let refused = [
            ("templates in the source of a mount", mount.source.contains("{{")),
            ("bind-recursive=disabled", bind.non_recursive),
            ("shared bind propagation", bind.propagation.ends_with("shared")),
            ("tmpfs-mode", ![0, TMPFS_MODE].contains(&tmpfs.mode)),
            ("options of a tmpfs", !tmpfs.options.is_empty()),
        ];
        if let Some((setting, _)) = refused.into_iter().find(|(_, is_set)| *is_set) {
            return Err(Error::unsupported(format!("{setting} for services")));
        }

        let source = match mount.r#type.as_str() {
            "bind" if DOCKER_SOCKETS.contains(&mount.source.as_str()) => {
                json!({"hostPath": {"path": context.config.socket.to_string_lossy(), "type": "Socket"}})
            }
            "bind" => host_path(&mount.source, None)?,
            "tmpfs" => {
                json!({"emptyDir": {"medium": "Memory", "sizeLimit": non_zero(tmpfs.size_bytes).map(|size| size.to_string())}})
            }
            "volume" => self.volume(mount, context)?,
            other => return Err(Error::unsupported(format!("mounts of type {other} for services"))),
        };
        if mount.r#type == "volume" && !mount.volume_options.no_copy && mount.volume_options.subpath.is_empty() {
            self.populated.push(self.next_name());
        }

        let follows_host = bind.propagation.ends_with("slave");
        let is_recursive = mount.read_only && !follows_host && !bind.read_only_non_recursive;
        let mount = json!({
            "mountPath": mount.target,
            "readOnly": non_zero(mount.read_only),
            "recursiveReadOnly": (is_recursive || bind.read_only_force_recursive).then_some("Enabled"),
            "mountPropagation": follows_host.then_some("HostToContainer"),
            "subPath": non_zero(mount.volume_options.subpath.clone()),
        });
        self.add(source, mount);
        Ok(())
    }

    /// Returns the source of a mount of type `volume`.
    fn volume(&mut self, mount: &Mount, context: &Context<'_>) -> Result<Value> {
        let driver = &mount.volume_options.driver_config;
        if !matches!(driver.name.as_str(), "" | "local") {
            return Err(Error::unsupported(format!("the volume driver {}", driver.name)));
        }
        let option = |name: &str| driver.options.get(name).map(String::as_str);
        match (option("type"), option("o"), option("device")) {
            (Some("none"), Some("bind"), Some(directory)) => return host_path(directory, Some("Directory")),
            _ if !driver.options.is_empty() => {
                return Err(Error::unsupported("volume options other than type=none,o=bind,device=DIR"));
            }
            _ if mount.source.is_empty() => return Ok(json!({"emptyDir": {}})),
            _ if context.spec.mode().is_global() => {
                return Err(Error::unsupported(
                    "a named volume in a global service, because it is on one node: use a bind mount",
                ));
            }
            _ => {}
        }

        self.claims.push(claim(&mount.source));
        Ok(json!({"persistentVolumeClaim": {"claimName": names::unique(&mount.source)}}))
    }
}

/// Lists the named volumes of a service, each of which is a PVC.
pub(crate) fn named(spec: &ServiceSpec) -> BTreeSet<&str> {
    let is_named = |mount: &&Mount| {
        mount.r#type == "volume" && !mount.source.is_empty() && mount.volume_options.driver_config.options.is_empty()
    };
    spec.container().mounts.iter().filter(is_named).map(|mount| mount.source.as_str()).collect_btree()
}

/// Returns the PVC of a named volume that the default StorageClass provides.
fn claim(name: &str) -> Object {
    CLAIMS.object(json!({
        "metadata": {"name": names::unique(name), "labels": {KIND: "volume"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": CLAIM_SIZE}}},
    }))
}

/// Returns the PVC and the PersistentVolume through which tasks mount the volume `name` of a node's engine.
pub(crate) fn of_engine(name: &str, path: &Path, node: &Node, volume_name: &str) -> [Object; 2] {
    let mut claim = claim(name);
    claim.body["metadata"]["annotations"] = json!({ENGINE: node.name});
    claim.body["spec"]["storageClassName"] = "".into();
    claim.body["spec"]["volumeName"] = volume_name.into();

    let on_node = json!({"key": HOSTNAME, "operator": "In", "values": [object::label(&node.object, HOSTNAME)]});
    let volume = VOLUMES.object(json!({
        "metadata": {"name": volume_name, "labels": {KIND: "volume"}},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": CLAIM_SIZE},
            "claimRef": {"namespace": NAMESPACE, "name": claim.name()},
            "local": {"path": path.to_string_lossy()},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
            // The files belong to the engine.
            "persistentVolumeReclaimPolicy": "Retain",
        },
    }));
    [claim, volume]
}

/// Returns the source for a path of the node. Without a `kind`, the node creates a missing directory.
fn host_path(path: &str, kind: Option<&str>) -> Result<Value> {
    match (Path::new(path).is_absolute(), kind) {
        (true, None) => Ok(json!({"hostPath": {"path": path}})),
        (true, Some(kind)) => Ok(json!({"hostPath": {"path": path, "type": kind}})),
        (false, _) => Err(Error::invalid("source of a bind mount", path, "an absolute path")),
    }
}

fn find<'a>(files: &'a [DataFile], kind: SwarmKind, id: &str) -> Result<&'a DataFile> {
    let file =
        files.iter().find(|file| file.id == id).ok_or_else(|| Error::NotFound(format!("{kind} {id} not found")))?;
    match file.spec.templating.as_ref().filter(|driver| !driver.name.is_empty()) {
        Some(_) => Err(Error::unsupported(format!("--template-driver, which the {kind} {} has", file.spec.name))),
        None => Ok(file),
    }
}

/// Returns the `items` of the volume and the mount that show a secret or config as one file.
fn single_file(target: Option<&FileTarget>, directory: &str) -> Result<(Value, Value)> {
    let target = target.ok_or_else(|| Error::unsupported("a secret or config without a target file"))?;
    // The file belongs to root. That only matters if its mode keeps others out.
    let belongs_to_root = [&target.uid, &target.gid].iter().all(|id| matches!(id.as_str(), "" | "0"));
    if !belongs_to_root && target.mode & WORLD_READABLE == 0 {
        return Err(Error::unsupported(format!(
            "uid or gid for {}, unless its mode lets everybody read it",
            target.name
        )));
    }

    let path = Path::new(directory).join(&target.name);
    let items = json!([{"key": CONTENT, "path": CONTENT, "mode": target.mode}]);
    Ok((items, json!({"mountPath": path.to_string_lossy(), "subPath": CONTENT, "readOnly": true})))
}
