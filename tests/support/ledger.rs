//! Applications that keep numbered records on a `local-path` volume, and an operator's actions on that volume.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::control_plane::Member;
use super::http::get_body;
use super::repository;
use super::wait::{self, LIMIT};

/// Longest wait for a response. An unreachable default store causes an error before that.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const WASM_IMAGE: &str = "storage-http:test";
const CONTAINER_PORT: u16 = 8080;

/// The Linux application, a CGI script. Like a database, it takes an empty volume for a new one.
pub(crate) const SCRIPT: &str = r#"#!/bin/sh
if [ -n "$QUERY_STRING" ]; then
    echo $QUERY_STRING > /data/record-$QUERY_STRING && sync /data/record-$QUERY_STRING /data
else
    body=$(find /data -name 'record-*' -exec /bin/busybox cat {} +)
fi && status='200 OK' || status='500 Failed'
printf 'HTTP/1.1 %s\r\nContent-Length: %s\r\n\r\n%s' "$status" ${#body} "$body"
"#;

/// The place of an application's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    /// Files on the PVC of a Linux pod.
    Pvc,
    /// Keys in the default store of a Wasm pod.
    DefaultStore,
}

/// An application that stores records. A namespace can have one for each backend.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    pub(crate) backend: Backend,
    pub(crate) namespace: String,
    pub(crate) host_port: u16,
}

impl Ledger {
    /// Creates the application on `node` and its volume on `volume_node`. The image of busybox must be imported.
    pub(crate) fn create(&self, member: &Member, node: &str, volume_node: &str) {
        if self.backend == Backend::DefaultStore {
            let guest = repository("samples/fixtures/storage-http.wasm");
            member.import_image(&guest, &["--name", WASM_IMAGE, "--node", node]);
        }

        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}});
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": self.claim(), "annotations": {"volume.kubernetes.io/selected-node": volume_node}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        for object in [namespace, claim, self.workload(node)] {
            wait::until_ok(|| match member.kubectl().api().create(&object.to_string(), &self.namespace) {
                Err(error) if error.contains("already exists") => Ok(()),
                result => result,
            });
        }
    }

    fn workload(&self, node: &str) -> Value {
        let (kind, name, mut pod) = match self.backend {
            Backend::Pvc => ("StatefulSet", self.stateful_set(), self.linux_pod()),
            Backend::DefaultStore => ("Deployment", "guest", wasm_pod()),
        };
        pod["metadata"]["labels"] = json!({"app": name});
        pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
        pod["spec"]["terminationGracePeriodSeconds"] = 1.into();
        pod["spec"]["containers"][0]["imagePullPolicy"] = "Never".into();
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": CONTAINER_PORT, "hostPort": self.host_port}]);

        json!({
            "apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name},
            "spec": {"selector": {"matchLabels": {"app": name}}, "template": pod},
        })
    }

    fn linux_pod(&self) -> Value {
        let serve = format!(
            "mkdir -p /www/cgi-bin; cd /www; printf %s \"$SCRIPT\" > cgi-bin/records; chmod +x cgi-bin/records; \
             exec httpd -f -p {CONTAINER_PORT}"
        );
        json!({"spec": {
            "containers": [{
                "name": "app", "image": super::testbed::BUSYBOX_IMAGE, "args": ["sh", "-c", serve],
                "env": [{"name": "SCRIPT", "value": SCRIPT}],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": self.claim()}}],
        }})
    }

    /// Sends a request to the application, whose node has this address.
    pub(crate) fn get(&self, address: &str, path: &str) -> io::Result<String> {
        get_body(address, self.host_port, path, RESPONSE_TIMEOUT)
    }

    /// Stores a record. After an error, it may or may not be stored.
    pub(crate) fn write(&self, address: &str, record: u64) -> io::Result<()> {
        let path = match self.backend {
            Backend::Pvc => format!("/cgi-bin/records?{record}"),
            Backend::DefaultStore => format!("/kv/set/default/{record}"),
        };
        self.get(address, &path).map(drop)
    }

    /// Reads all records.
    pub(crate) fn read(&self, address: &str) -> io::Result<BTreeSet<u64>> {
        let path = match self.backend {
            Backend::Pvc => "/cgi-bin/records",
            Backend::DefaultStore => "/kv/keys/default",
        };
        Ok(self.get(address, path)?.lines().filter_map(|line| line.parse().ok()).collect())
    }

    /// Name of the StatefulSet whose pod mounts the volume.
    fn stateful_set(&self) -> &'static str {
        match self.backend {
            Backend::Pvc => "files",
            Backend::DefaultStore => "bireme-store",
        }
    }

    fn pod(&self) -> String {
        format!("{}-0", self.stateful_set())
    }

    fn claim(&self) -> String {
        format!("data-{}", self.pod())
    }

    fn field(&self, member: &Member, object: &str, path: &str) -> String {
        wait::until_ok(|| member.kubectl().api().field(object, path, &self.namespace))
    }

    /// A field of the pod that mounts the volume.
    pub(crate) fn pod_field(&self, member: &Member, path: &str) -> String {
        self.field(member, &format!("pod/{}", self.pod()), path)
    }

    /// The volume's directory.
    pub(crate) fn directory(&self, member: &Member) -> PathBuf {
        let name = self.field(member, &format!("pvc/{}", self.claim()), ".spec.volumeName");
        self.field(member, &format!("pv/{name}"), ".spec.local.path").into()
    }

    /// Removes the pod that mounts the volume, and waits until it is gone.
    pub(crate) fn stop(&self, member: &Member) {
        self.scale(member, 0);
        let is_gone = || !self.field(member, "pods", ".items[*].metadata.name").contains(&self.pod());
        let stopped = wait::poll(LIMIT, || is_gone().then_some(()));
        assert!(stopped.is_some(), "the pod still exists: {}", self.describe(member));
    }

    /// Undoes [`Ledger::stop`], without waiting.
    pub(crate) fn start(&self, member: &Member) {
        self.scale(member, 1);
    }

    fn scale(&self, member: &Member, replicas: u32) {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", self.namespace, self.stateful_set());
        wait::until_ok(|| member.kubectl().api().send(Method::PATCH, &path, &json!({"spec": {"replicas": replicas}})));
    }

    /// Waits for an event, newer than the revision `since`, that reports the volume as lost and says what to do.
    pub(crate) fn wait_for_loss_event(&self, member: &Member, since: u64) {
        let selector = format!("reason%3DFailedMount,involvedObject.name%3D{}", self.pod());
        let path = format!("/api/v1/namespaces/{}/events?fieldSelector={selector}", self.namespace);
        let command = format!("bireme volume accept-loss {}", self.claim());
        let reports_loss = |event: &Value| {
            let revision: u64 = event["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
            revision > since && event["message"].as_str().unwrap().contains(&command)
        };

        let reported = wait::poll(LIMIT, || {
            let events = member.kubectl().api().get(&path).ok()?;
            events["items"].as_array()?.iter().any(reports_loss).then_some(())
        });
        assert!(reported.is_some(), "no event reports the loss: {}", self.describe(member));
    }

    /// Runs the command that lets the application start again with an empty volume.
    pub(crate) fn accept_loss(&self, member: &Member) {
        let mut attempts = 0;
        wait::until_ok(|| {
            attempts += 1;
            let output = member.bireme(&["volume", "accept-loss", &self.claim(), "-n", &self.namespace]);
            // An attempt that an election has interrupted can have taken effect.
            let was_accepted = attempts > 1 && String::from_utf8_lossy(&output.stderr).contains("is not lost");
            (output.status.success() || was_accepted).then_some(()).ok_or(output)
        });
    }

    /// The state of the application, for the message of a failed test.
    pub(crate) fn describe(&self, member: &Member) -> String {
        format!("{self:?}\n{}", member.kubectl().run(&["describe", "pods,pvc,pv", "-n", &self.namespace]))
    }
}

fn wasm_pod() -> Value {
    json!({
        "metadata": {"annotations": {"wasm.bireme.dev/key-value.app": "default", "wasm.bireme.dev/blobs.app": "files"}},
        "spec": {"containers": [{"name": "app", "image": WASM_IMAGE}]},
    })
}
