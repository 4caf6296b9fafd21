//! Pods with `restartPolicy: Never`. Each start appends the pod's name to a file of the host, so the count of starts does not
//! depend on what the cluster reports.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cli::CommandError;
use http::Method;
use seam::Random;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::Load;
use super::api::{Api, is_deleted, retry};
use super::machines::{Machines, node_name};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// The file with one line for each start.
const STARTS: &str = "starts";
/// Longest run time of a short-lived pod.
const RUN_SECONDS_MAX: u64 = 20;
/// Number of such pods that stay in the API, where a reboot could make them run again.
const KEPT: usize = 30;

/// A long-running pod on each node, and a stream of short-lived pods that the scheduler places.
pub(crate) struct Pods {
    api: Arc<Api>,
    template: PodTemplate,
    /// Number of reboots of each machine. Each boot has its own long-running pod.
    reboots: Vec<usize>,
    stream: JoinHandle<()>,
}

#[derive(Clone)]
struct PodTemplate {
    image: &'static str,
    /// The directory of [`STARTS`].
    directory: PathBuf,
}

impl PodTemplate {
    fn pod(&self, name: &str, seconds: u64) -> Value {
        let script = format!("echo {name} >> /host/{STARTS}; exec sleep {seconds}");
        let mount = json!({"name": "host", "mountPath": "/host"});
        json!({
            "metadata": {"name": name},
            "spec": {
                "restartPolicy": "Never",
                "terminationGracePeriodSeconds": 1,
                "containers": [{
                    "name": "main", "image": self.image, "imagePullPolicy": "Never", "args": ["sh", "-c", script],
                    "volumeMounts": [mount],
                }],
                "volumes": [{"name": "host", "hostPath": {"path": self.directory}}],
            },
        })
    }

    fn starts(&self) -> String {
        fs::read_to_string(self.directory.join(STARTS)).unwrap_or_default()
    }
}

fn resident_name(nth: usize, boot: usize) -> String {
    format!("{}-boot-{boot}", node_name(nth))
}

fn resident_path(nth: usize, boot: usize) -> String {
    format!("{PODS}/{}", resident_name(nth, boot))
}

impl Pods {
    pub(crate) async fn start(api: &Arc<Api>, machines: &Machines, directory: &Path, load: Load, seed: u64) -> Self {
        let template = PodTemplate { image: machines.testbed.import_busybox(), directory: directory.to_owned() };
        let stream = tokio::spawn(create_short_lived(Arc::clone(api), template.clone(), load, Random::seeded(!seed)));
        let pods = Self { api: Arc::clone(api), template, reboots: vec![0; machines.len()], stream };
        for nth in 0..machines.len() {
            pods.create_resident(nth).await;
        }
        for nth in 0..machines.len() {
            pods.wait_for_resident(machines, nth).await;
        }
        pods
    }

    async fn create_resident(&self, nth: usize) {
        let name = resident_name(nth, self.reboots[nth]);
        let mut pod = self.template.pod(&name, u32::MAX.into());
        pod["spec"]["nodeName"] = node_name(nth).into();
        let create = |member| self.api.send(member, Method::POST, PODS, &pod);
        let exists = |response: &Result<_, _>| matches!(response, Ok(_) | Err(CommandError::Server { code: 409, .. }));
        retry(&format!("{name} is created"), create, exists).await.ok();
    }

    /// Waits until the long-running pod of a machine has recorded its start, and is running at the machine's address.
    pub(crate) async fn wait_for_resident(&self, machines: &Machines, nth: usize) {
        let (name, address) = (resident_name(nth, self.reboots[nth]), machines.testbed.address(nth));
        let is_running = |pod: &Value| {
            let has_started = self.template.starts().lines().any(|line| line == name);
            has_started && pod["status"]["phase"] == "Running" && pod["status"]["hostIP"] == address
        };
        self.api.wait_for(&format!("{PODS}/{name}"), &format!("runs at {address}"), is_running).await;
    }

    /// Waits until the long-running pod of a rebooted machine has failed, and starts the next one.
    pub(crate) async fn replace_resident(&mut self, machines: &Machines, nth: usize) {
        self.api.wait_for(&resident_path(nth, self.reboots[nth]), "has failed", |pod| self.has_failed(pod)).await;
        self.start_next_resident(machines, nth).await;
    }

    /// The same for a wiped machine, whose pods are deleted if its Node is missing for long.
    pub(crate) async fn replace_wiped_resident(&mut self, machines: &Machines, nth: usize) {
        let path = resident_path(nth, self.reboots[nth]);
        let read = |member| self.api.send(member, Method::GET, &path, &Value::Null);
        let has_ended = |response: &Result<Value, CommandError>| {
            response.as_ref().map_or_else(CommandError::is_not_found, |pod| self.has_failed(pod))
        };
        retry(&format!("{path} has failed or is deleted"), read, has_ended).await.ok();
        self.start_next_resident(machines, nth).await;
    }

    /// Deletes the pending pods of a wiped machine. Only its disk knew whether they had started.
    pub(crate) async fn delete_pending(&self, nth: usize) {
        let pending = format!("{PODS}?fieldSelector=status.phase%3DPending,spec.nodeName%3D{}", node_name(nth));
        for pod in self.api.get(&pending).await["items"].as_array().unwrap() {
            let name = pod["metadata"]["name"].as_str().unwrap();
            self.api.delete(&format!("{PODS}/{name}?gracePeriodSeconds=0")).await;
        }
    }

    /// Whether a pod has failed, or a violation makes it pointless to wait for that.
    fn has_failed(&self, pod: &Value) -> bool {
        pod["status"]["phase"] == "Failed" || !self.violations().is_empty()
    }

    async fn start_next_resident(&mut self, machines: &Machines, nth: usize) {
        assert_eq!(self.violations(), Vec::<String>::new());

        // The one before the last has now been through a reboot as a failed pod too.
        if let Some(boot) = self.reboots[nth].checked_sub(1) {
            self.api.delete(&resident_path(nth, boot)).await;
        }

        self.reboots[nth] += 1;
        self.create_resident(nth).await;
        self.wait_for_resident(machines, nth).await;
    }

    /// Stops creating pods, and checks that no fault but a reboot has ended a long-running one.
    pub(crate) async fn finish(&self, machines: &Machines) {
        self.stream.abort();
        for nth in 0..machines.len() {
            self.wait_for_resident(machines, nth).await;
        }
    }

    pub(crate) fn summary(&self) -> String {
        let (starts, reboots) = (self.template.starts().lines().count(), self.reboots.iter().sum::<usize>());
        format!("{starts} starts with restartPolicy Never, {reboots} machine reboots with a running pod")
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        repeated_starts(&self.template.starts())
    }
}

fn repeated_starts(starts: &str) -> Vec<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    starts.lines().for_each(|name| *counts.entry(name).or_default() += 1);
    let repeated = counts.iter().filter(|(_, count)| **count > 1);
    repeated.map(|(name, count)| format!("pod {name} was started {count} times")).collect()
}

/// Creates pods for ever, so that faults hit pods in all stages, and deletes the oldest ones.
async fn create_short_lived(api: Arc<Api>, template: PodTemplate, load: Load, random: Random) {
    let mut names = VecDeque::new();
    for number in 0..usize::MAX {
        tokio::time::sleep(random.between(Duration::ZERO, load.pod_pause_max)).await;
        // A name is never sent again: a second pod with it would rightly start again.
        let name = format!("short-{number}");
        api.send(number, Method::POST, PODS, &template.pod(&name, random.below(RUN_SECONDS_MAX))).await.ok();
        names.push_back(name);

        while names.len() > KEPT
            && is_deleted(&api.send(number, Method::DELETE, &format!("{PODS}/{}", names[0]), &Value::Null).await)
        {
            names.pop_front();
        }
    }
}

#[test]
fn a_second_start_is_reported() {
    assert!(repeated_starts("a\nb\n").is_empty());
    assert_eq!(repeated_starts("a\nb\na\n"), ["pod a was started 2 times"]);
}
