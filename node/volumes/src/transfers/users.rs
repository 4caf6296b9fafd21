//! The containers that use a volume, and what their owners want to happen to them during a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use runtime_contract::{Container, ContainerId, ContainerState, RuntimeError};
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use super::{PodList, Result, SessionError, docker};
use crate::claim::PodClaim;
use crate::context::Context;

/// Annotations of a pod, or labels of a Docker container.
const BEFORE: &str = "backup.bireme.dev/before";
const AFTER: &str = "backup.bireme.dev/after";
const HOOK_CONTAINER: &str = "backup.bireme.dev/container";
pub(super) const FREEZE: &str = "backup.bireme.dev/freeze";

/// Default for the maximum duration of a freeze.
const FREEZE_DEFAULT: Duration = Duration::from_secs(30);

/// The ways in which containers can refer to a volume.
#[derive(Clone, Debug, Default)]
pub(super) struct VolumeReference {
    pub path: PathBuf,
    /// Namespace and name of its PVC.
    pub claim: Option<(String, String)>,
    pub docker_name: Option<String>,
}

/// A running container that can write to a volume, or that shares a pod with one.
#[derive(Clone, Debug)]
pub(super) struct User {
    pub id: ContainerId,
    /// Its pod, or the Docker container itself, for messages.
    pub owner: String,
    /// Namespace of its pod; empty for other containers.
    namespace: String,
    /// Annotations of its pod, or its labels.
    settings: BTreeMap<String, String>,
    /// Whether the hooks of its pod run in it.
    runs_hooks: bool,
    pub is_paused: bool,
}

/// A container that takes part in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Participant {
    pub id: ContainerId,
    pub owner: String,
    /// Namespace of its pod; empty for other containers.
    #[serde(default)]
    pub namespace: String,
    /// Maximum duration of its freeze; `None` if it keeps running.
    pub freeze: Option<Duration>,
    pub before: Option<Vec<String>>,
    pub after: Option<Vec<String>>,
}

/// Finds the users of volumes, in the order of their IDs.
pub(super) async fn find(context: &Context, pods: &dyn PodList, volumes: &[VolumeReference]) -> Result<Vec<User>> {
    // These include pods with a `hostPath`, and the services of swarm mode.
    let details = match context.runtime.inspect_containers().await {
        Err(RuntimeError::Unsupported(_)) => Vec::new(),
        details => details?,
    };
    let is_in_volume = |mount: &runtime_contract::Mount| volumes.iter().any(|it| mount.host.starts_with(&it.path));
    let mounting = details.iter().filter(|details| details.config.mounts.iter().any(is_in_volume));
    let mounting: BTreeSet<&ContainerId> = mounting.map(|details| &details.container.id).collect_btree();

    let mut running = context.runtime.list_containers().await?;
    running.retain(|container| matches!(container.state, ContainerState::Running { .. }));
    let mut users = BTreeMap::new();

    for pod in pods.pods() {
        let own: Vec<&Container> = running.iter().filter(|container| *container.sandbox.0 == *pod::uid(&pod)).collect();
        if volumes.iter().any(|volume| claims(&pod, volume)) || own.iter().any(|it| mounting.contains(&it.id)) {
            users.extend(own.iter().map(|container| (container.id.clone(), User::of_pod(&pod, container, &own))));
        }
    }

    for container in docker::containers(context) {
        let is_named = |name: &String| volumes.iter().any(|volume| volume.docker_name.as_ref() == Some(name));
        if container.volumes.iter().any(is_named) || mounting.contains(&container.id) {
            let (id, owner) = (container.id, format!("container {}", container.name));
            let user = User {
                id: id.clone(),
                owner,
                namespace: String::new(),
                settings: container.labels,
                runs_hooks: true,
                is_paused: container.is_paused,
            };
            users.insert(id, user);
        }
    }

    // Containers of other clients of the runtime, and of pods that the agent does not know yet.
    for id in running.iter().map(|container| &container.id).filter(|id| mounting.contains(id)) {
        let owner = format!("container {}", id.0);
        let (namespace, settings) = (String::new(), BTreeMap::new());
        let user = User { id: id.clone(), owner, namespace, settings, runs_hooks: false, is_paused: false };
        users.entry(id.clone()).or_insert(user);
    }
    Ok(users.into_values().collect())
}

/// Whether a pod has the PVC of a volume.
fn claims(pod: &Pod, volume: &VolumeReference) -> bool {
    let Some((namespace, claim)) = &volume.claim else { return false };
    PodClaim::all(pod).any(|own| own.namespace == *namespace && own.name == *claim)
}

impl User {
    fn of_pod(pod: &Pod, container: &Container, running: &[&Container]) -> Self {
        let first = pod.spec.as_ref().and_then(|spec| spec.containers.first()).map(|first| first.name.as_str());
        let hook_container = pod::annotation(pod, HOOK_CONTAINER).or(first);
        let mut settings = pod.metadata.annotations.clone().unwrap_or_default();

        // Without its hooks, such as during the pod's start, only a freeze makes the backup consistent.
        if !running.iter().any(|container| hook_container == Some(&container.name)) {
            settings.remove(FREEZE);
        }
        let is_known = |name| pod.spec.as_ref().is_some_and(|spec| pod::find_container(spec, name).is_some());
        if hook_container.is_some_and(is_known) {
            settings.remove(HOOK_CONTAINER);
        }

        let (owner, runs_hooks) =
            (format!("pod {}/{}", pod::namespace(pod), pod::name(pod)), hook_container == Some(&container.name));
        let namespace = pod::namespace(pod).to_owned();
        Self { id: container.id.clone(), owner, namespace, settings, runs_hooks, is_paused: false }
    }

    /// Applies the owner's settings.
    pub(super) fn participant(&self) -> Result<Participant> {
        let invalid = |name: &str, why: &str| SessionError::Refused(format!("{}: {name} {why}", self.owner));
        if self.settings.contains_key(HOOK_CONTAINER) {
            return Err(invalid(HOOK_CONTAINER, "must name a container of a pod"));
        }

        let freeze = match self.settings.get(FREEZE).map(|text| text.trim()) {
            None | Some("true") => Some(FREEZE_DEFAULT),
            Some("false") => None,
            Some(text) => {
                let limit = api::duration::parse(text).ok().and_then(|limit| Duration::try_from(limit).ok());
                Some(limit.ok_or_else(|| invalid(FREEZE, "must be false, or a duration such as 2m"))?)
            }
        };
        let hook = |name: &str| {
            let text = self.settings.get(name).filter(|_| self.runs_hooks);
            text.map(|text| command(text).ok_or_else(|| invalid(name, "must be a shell command or a JSON array")))
                .transpose()
        };
        Ok(Participant {
            id: self.id.clone(),
            owner: self.owner.clone(),
            namespace: self.namespace.clone(),
            freeze,
            before: hook(BEFORE)?,
            after: hook(AFTER)?,
        })
    }
}

/// Parses a hook: a JSON array of arguments, or else a command for the container's shell.
fn command(text: &str) -> Option<Vec<String>> {
    let text = Some(text.trim()).filter(|text| !text.is_empty())?;
    match serde_json::from_str::<Vec<String>>(text) {
        Ok(arguments) => (!arguments.is_empty()).then_some(arguments),
        Err(_) => Some(["sh", "-c", text].map(str::to_owned).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn participant(settings: &[(&str, &str)]) -> Result<Participant> {
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let (id, owner, namespace) = (ContainerId("a".into()), "pod a/b".into(), "a".into());
        User { id, owner, namespace, settings, runs_hooks: true, is_paused: false }.participant()
    }

    #[test]
    fn settings_choose_hooks_and_the_freeze() {
        let plain = participant(&[]).unwrap();
        assert_eq!((plain.freeze, plain.before), (Some(FREEZE_DEFAULT), None));

        let hooked =
            participant(&[(FREEZE, "false"), (BEFORE, "[ -d a ] && b\n"), (AFTER, r#"["c", "d e"]"#)]).unwrap();
        assert_eq!(hooked.freeze, None);
        assert_eq!(hooked.before.unwrap(), ["sh", "-c", "[ -d a ] && b"]);
        assert_eq!(hooked.after.unwrap(), ["c", "d e"]);
        assert_eq!(participant(&[(FREEZE, "2m")]).unwrap().freeze, Some(Duration::from_mins(2)));
    }

    #[test]
    fn invalid_settings_are_named() {
        for setting in [(FREEZE, "never"), (FREEZE, "-1s"), (BEFORE, "[]"), (AFTER, " "), (HOOK_CONTAINER, "other")] {
            let message = participant(&[setting]).unwrap_err().to_string();
            assert!(message.starts_with(&format!("pod a/b: {} must", setting.0)), "{message}");
        }
    }
}
