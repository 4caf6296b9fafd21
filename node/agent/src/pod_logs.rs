//! Logs where collectors look for them on a Kubernetes node: `/var/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log`, and a link
//! to each in `/var/log/containers`.
//!
//! The pod's own directory has links to all of this. By them the agent finds the logs, and removes everything with the pod.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use file_io::file_tree::{entries, remove_tree};
use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use runtime_contract::ContainerId;
use volumes::Volumes;

/// Directory of logs of the machine.
pub(crate) const LOG_DIR: &str = "/var/log";
/// Directory of all pods in it.
const PODS: &str = "pods";
/// Directory with a link for each container in it.
const CONTAINERS: &str = "containers";
/// The pod's logs in its own directory: a link, or the directory itself if it cannot be elsewhere.
const LOGS: &str = "logs";
/// Directory in the pod's own one with links to those of its containers.
const LINKS: &str = "log-links";
/// Longest name of a file.
const NAME_MAX: usize = 255;

/// Logs of one pod.
#[derive(Clone, Debug)]
pub(crate) struct PodLogs {
    /// Directory of the pod.
    dir: PathBuf,
    /// Directory of logs of the machine; none if only root may write there, and the node is not root.
    machine: Option<PathBuf>,
    namespace: String,
    name: String,
    uid: String,
}

impl PodLogs {
    pub(crate) fn new(dir: PathBuf, machine: Option<PathBuf>, pod: &Pod) -> Self {
        let [namespace, name, uid] = [pod::namespace(pod), pod::name(pod), pod::uid(pod)].map(str::to_owned);
        Self { dir, machine, namespace, name, uid }
    }

    /// Log file of a container.
    pub(crate) fn file(&self, container: &str, attempt: u32) -> PathBuf {
        self.dir.join(LOGS).join(container).join(format!("{attempt}.log"))
    }

    /// Creates the directory, and returns it. If that is impossible among the machine's logs, it is in the pod's own directory.
    ///
    /// # Errors
    /// If it can be created in neither place.
    pub(crate) fn create(&self) -> io::Result<PathBuf> {
        let own = self.dir.join(LOGS);
        if let Some(machine) = &self.machine {
            let shared = machine.join(PODS).join(format!("{}_{}_{}", self.namespace, self.name, self.uid));
            match fs::create_dir_all(&shared).and_then(|()| self.replace_with_link(&own, &shared)) {
                Ok(()) => return Ok(shared),
                Err(error) => {
                    tracing::warn!(%error, dir = %shared.display(), "log collectors do not find the logs of a pod");
                }
            }
        }
        fs::create_dir_all(&own).map(|()| own)
    }

    /// Makes the pod's own entry a link. Release 0.1.0 kept the logs there; nobody reads those of a sandbox that is gone.
    fn replace_with_link(&self, own: &Path, shared: &Path) -> io::Result<()> {
        if fs::read_link(own).is_ok_and(|target| target == shared) {
            return Ok(());
        }
        remove_tree(own)?;
        fs::create_dir_all(&self.dir)?;
        symlink(shared, own)
    }

    /// Links the log of a container in the directory of all containers.
    ///
    /// # Errors
    /// If a link cannot be created.
    pub(crate) fn link(&self, container: &str, attempt: u32, id: &ContainerId) -> io::Result<()> {
        let Some((link, own)) = self.links(container, id) else { return Ok(()) };
        let Ok(shared) = fs::read_link(self.dir.join(LOGS)) else { return Ok(()) };
        create_link(&link, &own)?;
        create_link(&shared.join(container).join(format!("{attempt}.log")), &link)
    }

    /// Removes the links to the log of a container.
    ///
    /// # Errors
    /// If one cannot be removed.
    pub(crate) fn unlink(&self, container: &str, id: &ContainerId) -> io::Result<()> {
        let Some((link, own)) = self.links(container, id) else { return Ok(()) };
        [link, own].iter().try_for_each(|path| ignore_missing(fs::remove_file(path)))
    }

    /// The link to a container's log, named as the kubelet names it, and the link to that in the pod's directory.
    fn links(&self, container: &str, id: &ContainerId) -> Option<(PathBuf, PathBuf)> {
        const SUFFIX: &str = ".log";
        // Ids of other runtimes begin with their names, as in `containerd://`.
        let id = id.0.rsplit('/').next().unwrap_or_default();
        let mut name = format!("{}_{}_{container}-{id}", self.name, self.namespace);
        name.truncate(NAME_MAX - SUFFIX.len());
        name.push_str(SUFFIX);
        Some((self.machine.as_ref()?.join(CONTAINERS).join(&name), self.dir.join(LINKS).join(&name)))
    }
}

/// Creates a symbolic link, and its directory if that is missing.
fn create_link(target: &Path, link: &Path) -> io::Result<()> {
    match (symlink(target, link), link.parent()) {
        (Err(error), Some(dir)) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(dir)?;
            symlink(target, link)
        }
        (result, _) => result,
    }
}

/// Removes the directory of a pod, with its volumes and its logs.
///
/// # Errors
/// If something cannot be unmounted or removed.
pub(crate) fn remove_with_pod(volumes: &Volumes) -> io::Result<()> {
    remove(volumes.pod_dir())?;
    volumes.remove_pod()
}

/// Removes the logs to which the directory of a pod has links.
fn remove(dir: &Path) -> io::Result<()> {
    for own in entries(&dir.join(LINKS))? {
        ignore_missing(fs::read_link(own).and_then(fs::remove_file))?;
    }
    match fs::read_link(dir.join(LOGS)) {
        Ok(shared) => remove_tree(shared),
        // The logs are in the directory itself.
        Err(_) => Ok(()),
    }
}

/// Removes the logs of pods whose directories may be gone, by their uids.
///
/// # Errors
/// If something cannot be read or removed.
pub fn remove_logs(uids: &BTreeSet<String>) -> io::Result<()> {
    let machine = Path::new(LOG_DIR);
    let uid = |path: &Path| path.file_name().and_then(OsStr::to_str)?.rsplit('_').next().map(str::to_owned);
    let mut removed = entries(&machine.join(PODS))?;
    removed.retain(|dir| uid(dir).is_some_and(|uid| uids.contains(&uid)));
    if removed.is_empty() {
        return Ok(());
    }
    for link in entries(&machine.join(CONTAINERS))? {
        if fs::read_link(&link).is_ok_and(|log| removed.iter().any(|dir| log.starts_with(dir))) {
            ignore_missing(fs::remove_file(link))?;
        }
    }
    removed.iter().try_for_each(remove_tree)
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn logs_are_where_collectors_look_and_are_removed_with_the_pod() {
        let folder = tempfile::tempdir().unwrap();
        let (own, machine) = (folder.path().join("own"), folder.path().join("log"));
        let pod =
            serde_json::from_value(json!({"metadata": {"namespace": "shop", "name": "db-0", "uid": "u"}})).unwrap();
        let logs = PodLogs::new(own.clone(), Some(machine.clone()), &pod);
        // What release 0.1.0 left.
        fs::create_dir_all(own.join("logs/main")).unwrap();
        assert_eq!(logs.create().unwrap(), machine.join("pods/shop_db-0_u"));
        assert_eq!(logs.create().unwrap(), machine.join("pods/shop_db-0_u"));
        for (attempt, id) in ["old", "containerd://new"].into_iter().enumerate() {
            let (attempt, id) = (u32::try_from(attempt).unwrap(), ContainerId(id.into()));
            let file = logs.file("main", attempt);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, id.0.as_bytes()).unwrap();
            logs.link("main", attempt, &id).unwrap();
        }
        logs.unlink("main", &ContainerId("old".into())).unwrap();
        let links = entries(&machine.join(CONTAINERS)).unwrap();
        assert_eq!(links, [machine.join("containers/db-0_shop_main-new.log")]);
        assert_eq!(fs::read_to_string(&links[0]).unwrap(), "containerd://new");
        remove(&own).unwrap();
        remove(&own).unwrap();
        assert!([PODS, CONTAINERS].iter().all(|part| entries(&machine.join(part)).unwrap().is_empty()));
    }

    #[test]
    fn logs_that_cannot_be_shared_stay_with_the_pod() {
        let folder = tempfile::tempdir().unwrap();
        let (own, machine) = (folder.path().join("own"), folder.path().join("log"));
        fs::write(&machine, "no directory").unwrap();
        let logs = PodLogs::new(own.clone(), Some(machine), &Pod::default());
        assert_eq!(logs.create().unwrap(), own.join("logs"));
        logs.link("main", 0, &ContainerId("id".into())).unwrap();
    }
}
