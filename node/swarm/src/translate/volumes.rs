//! Mounts, secrets and configs as the volumes of a pod.

use std::path::Path;

use docker::error::{Error, Result};
use docker::orchestrator::SwarmKind;
use serde_json::{Value, json};

use super::{Context, non_zero};
use crate::model::{FileTarget, Mount};
use crate::names::{self, CONTENT, KIND};
use crate::object::{CLAIMS, Object};
use crate::record::DataFile;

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
    fn add(&mut self, mut source: Value, mut mount: Value) {
        let name = format!("volume-{}", self.sources.len());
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
            "bind" => host_path(&mount.source)?,
            "tmpfs" => {
                json!({"emptyDir": {"medium": "Memory", "sizeLimit": non_zero(tmpfs.size_bytes).map(|size| size.to_string())}})
            }
            "volume" => self.volume(mount, context)?,
            other => return Err(Error::unsupported(format!("mounts of type {other} for services"))),
        };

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
            (Some("none"), Some("bind"), Some(directory)) => return host_path(directory),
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

        let name = names::unique(&mount.source);
        self.claims.push(CLAIMS.object(json!({
            "metadata": {"name": name, "labels": {KIND: "volume"}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": CLAIM_SIZE}}},
        })));
        Ok(json!({"persistentVolumeClaim": {"claimName": name}}))
    }
}

fn host_path(path: &str) -> Result<Value> {
    match Path::new(path).is_absolute() {
        true => Ok(json!({"hostPath": {"path": path}})),
        false => Err(Error::invalid("source of a bind mount", path, "an absolute path")),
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
