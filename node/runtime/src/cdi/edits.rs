//! `containerEdits` of a CDI specification. Each edit is either applied or refused.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use runtime_contract::{Device, Hook, Mount, MountRestriction, Propagation, Tmpfs};
use serde::Deserialize;

use super::{CdiError, or_empty};
use crate::protocol::LinuxPlan;

/// Changes to a container.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Edits {
    #[serde(deserialize_with = "or_empty")]
    pub(super) env: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    device_nodes: Vec<DeviceNode>,
    #[serde(deserialize_with = "or_empty")]
    mounts: Vec<MountEdit>,
    #[serde(deserialize_with = "or_empty")]
    hooks: Vec<HookEdit>,
    #[serde(deserialize_with = "or_empty")]
    additional_gids: Vec<u32>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DeviceNode {
    path: PathBuf,
    host_path: Option<PathBuf>,
    permissions: String,
    file_mode: Option<u32>,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct MountEdit {
    host_path: PathBuf,
    container_path: PathBuf,
    r#type: String,
    #[serde(deserialize_with = "or_empty")]
    options: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HookEdit {
    hook_name: String,
    path: PathBuf,
    #[serde(deserialize_with = "or_empty")]
    args: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    env: Vec<String>,
    timeout: Option<u64>,
}

impl Edits {
    /// Applies the edits to the plan of a container and to its variables.
    pub(crate) fn apply(self, plan: &mut LinuxPlan, env: &mut Vec<(String, String)>) -> Result<(), CdiError> {
        for (name, value) in self.env.iter().filter_map(|entry| entry.split_once('=')) {
            env.retain(|(other, _)| other != name);
            env.push((name.to_owned(), value.to_owned()));
        }
        // The specification reserves 0 for "none".
        plan.security.groups.extend(self.additional_gids.into_iter().filter(|group| *group != 0));

        let options = plan.options.get_or_insert_default();
        for node in self.device_nodes {
            options.devices.retain(|device| device.container != node.path);
            options.devices.push(node.into_device()?);
        }
        for HookEdit { hook_name, path, args, env, timeout } in self.hooks {
            if hook_name != "createContainer" {
                return Err(CdiError::Unsupported(format!("the hook {hook_name:?}")));
            }
            options.hooks.push(Hook { path, args, env, timeout });
        }

        for mount in self.mounts {
            plan.mounts.retain(|other| other.container != mount.container_path);
            if mount.r#type == "tmpfs" {
                options.tmpfs.push(Tmpfs { path: mount.container_path, options: mount.options });
            } else {
                plan.mounts.push(mount.into_bind_mount()?);
            }
        }
        plan.mounts.sort_by_key(|mount| mount.container.components().count());
        Ok(())
    }
}

impl DeviceNode {
    fn into_device(self) -> Result<Device, CdiError> {
        let host = self.host_path.unwrap_or_else(|| self.path.clone());
        // The container gets the node's own file. If that is missing, the start reports it.
        if let Ok(file) = host.metadata()
            && (self.file_mode.is_some_and(|mode| mode & 0o777 != file.mode() & 0o777)
                || self.uid.is_some_and(|uid| uid != file.uid())
                || self.gid.is_some_and(|gid| gid != file.gid()))
        {
            return Err(CdiError::Unsupported(format!(
                "an owner or mode that differs from that of {}",
                host.display()
            )));
        }

        let access = match self.permissions.as_str() {
            "" => "rwm".to_owned(),
            letters if letters.chars().all(|letter| "rwm".contains(letter)) => self.permissions,
            other => return Err(CdiError::Unsupported(format!("the device permission {other:?}"))),
        };
        Ok(Device { host, container: self.path, access })
    }
}

impl MountEdit {
    fn into_bind_mount(self) -> Result<Mount, CdiError> {
        if !matches!(self.r#type.as_str(), "" | "bind" | "none") {
            return Err(CdiError::Unsupported(format!("the mount type {:?}", self.r#type)));
        }

        let mut mount = Mount::new(self.host_path, self.container_path, false);
        for option in &self.options {
            match option.as_str() {
                "ro" | "rw" => mount.read_only = option == "ro",
                "nosuid" => mount.restrictions.push(MountRestriction::NoSuid),
                "nodev" => mount.restrictions.push(MountRestriction::NoDev),
                "noexec" => mount.restrictions.push(MountRestriction::NoExec),
                "slave" | "rslave" => mount.propagation = Propagation::HostToContainer,
                "bind" | "rbind" | "private" | "rprivate" | "relatime" | "suid" | "dev" | "exec" => {}
                other => return Err(CdiError::Unsupported(format!("the mount option {other:?}"))),
            }
        }
        Ok(mount)
    }
}
