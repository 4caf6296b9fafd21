//! PersistentVolumes whose data goes missing, and volumes that need a mount of their own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::support::BIREME;
use crate::support::cluster::Cluster;
use crate::support::fixture::{Fixture, fixture};
use crate::support::images::Images;
use crate::support::kernel;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{TIMEOUT, field, pod, wait_for_field, wait_for_field_where};
use crate::support::recorded_events::wait_for_event;
use crate::support::wait;

/// A namespace with the PVC `data`.
struct Application<'a> {
    fixture: &'a Fixture,
    kubectl: Kubectl,
}

impl<'a> Application<'a> {
    fn new(fixture: &'a Fixture, namespace: &str, claim_fields: &str) -> Self {
        let kubectl = fixture.cluster.kubectl().in_new_namespace(namespace);
        kubectl.create(&format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: data}}\n\
             spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}, {claim_fields}}}\n"
        ));
        Self { fixture, kubectl }
    }

    /// Binds the PVC to a PersistentVolume that has the namespace's name.
    fn with_volume(fixture: &'a Fixture, name: &str, mut volume: Value) -> Self {
        let node = volume["metadata"]["labels"]["bireme.dev/node"].as_str().unwrap_or("node");
        let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
        volume["apiVersion"] = "v1".into();
        volume["kind"] = "PersistentVolume".into();
        volume["metadata"]["name"] = name.into();
        volume["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [term]}});
        volume["spec"]["capacity"] = json!({"storage": "1Gi"});
        volume["spec"]["accessModes"] = json!(["ReadWriteOnce"]);
        volume["spec"]["storageClassName"] = "local-path".into();
        volume["spec"]["claimRef"] = json!({"namespace": name, "name": "data"});
        fixture.cluster.kubectl().create(&volume.to_string());
        Self::new(fixture, name, &format!("volumeName: {name}"))
    }

    /// Creates a pod whose container runs a script in the volume, and exits when the file `/stop` appears.
    fn start(&self, name: &str, script: &str) {
        let image = self.fixture.images.busybox();
        let container = format!(
            "{{name: main, image: '{image}', volumeMounts: [{{name: v, mountPath: /data}}], args: [sh, -c, \
             'cd /data; echo \"[$({script})]\"; trap exit TERM; until [ -e /stop ]; do sleep 0.3; done']}}"
        );
        self.kubectl.create(&pod(
            name,
            &[&container],
            &["volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]"],
        ));
    }

    #[track_caller]
    fn expect_output(&self, name: &str, expected: &str) {
        let ready = ".status.containerStatuses[0].ready";
        wait_for_field(&self.fixture.cluster, &self.kubectl, &format!("pod/{name}"), ready, "true");
        let log = wait::poll(wait::LIMIT, || Some(self.kubectl.ok(&["logs", name])).filter(|log| !log.is_empty()));
        assert_eq!(log.unwrap().trim(), format!("[{expected}]"));
    }

    /// Waits for the output of a pod, and deletes the pod.
    #[track_caller]
    fn finish(&self, name: &str, expected: &str) {
        self.expect_output(name, expected);
        self.kubectl.ok(&["delete", "pod", name, TIMEOUT]);
    }

    fn write_table(&self) {
        self.start("writer", "echo orders >table");
        self.finish("writer", "");
    }

    /// Waits until an event and `bireme why` name the command that accepts the loss.
    #[track_caller]
    fn expect_loss(&self, name: &str) {
        let command = format!("bireme volume accept-loss data -n {}", self.kubectl.namespace);
        wait_for_event(&self.kubectl, name, &command);
        wait::until_ok(|| {
            let (_, text) = self.bireme(&["why", name]);
            if text.contains(&command) { Ok(()) } else { Err(text) }
        });
    }

    /// Runs a command, and returns whether it succeeded and what it printed.
    fn bireme(&self, arguments: &[&str]) -> (bool, String) {
        let mut command = Command::new(BIREME);
        command
            .args(arguments)
            .args(["-n", &self.kubectl.namespace, "--kubeconfig"])
            .arg(self.fixture.cluster.kubeconfig());
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    #[track_caller]
    fn accept_loss(&self) {
        let (succeeded, text) = self.bireme(&["volume", "accept-loss", "data"]);
        assert!(succeeded, "{text}");
    }

    #[track_caller]
    fn expect_refusal(&self, reason: &str) {
        let (succeeded, text) = self.bireme(&["volume", "accept-loss", "data"]);
        assert!(!succeeded && text.contains(reason), "{text}");
    }

    fn volume(&self) -> String {
        field(&self.kubectl, "pvc/data", ".spec.volumeName")
    }

    fn directory(&self) -> PathBuf {
        field(&self.kubectl, &format!("pv/{}", self.volume()), ".spec.local.path").into()
    }
}

/// Leaves an empty directory in the place of another, as unmounting does. Returns the new path of the files.
fn take_away(directory: &Path) -> PathBuf {
    let away = directory.with_extension("away");
    fs::rename(directory, &away).unwrap();
    fs::create_dir(directory).unwrap();
    away
}

/// A volume as a release without records of use provisioned it.
fn volume_without_record(path: &Path, node: &str) -> Value {
    json!({
        "metadata": {"labels": {"bireme.dev/node": node},
            "annotations": {"pv.kubernetes.io/provisioned-by": "bireme.dev/directories"}},
        "spec": {"local": {"path": path}, "persistentVolumeReclaimPolicy": "Delete"},
    })
}

#[test]
fn a_lost_volume_stops_containers_until_that_loss_is_accepted_or_a_copy_is_restored() {
    let fixture = fixture();
    let app = Application::new(&fixture, "lost", "");
    app.write_table();
    app.expect_refusal("not lost");

    app.start("restarted", "ls -A");
    app.expect_output("restarted", "table");
    let directory = app.directory();
    let away = take_away(&directory);
    app.expect_refusal("pod restarted still has the volume");
    app.kubectl.run(&["exec", "restarted", "--", "sh", "-c", "touch /stop"]);
    app.expect_loss("restarted");
    app.accept_loss();
    app.finish("restarted", "");

    fs::remove_dir(&directory).unwrap();
    app.start("again", "cat table");
    app.expect_loss("again");
    assert!(!directory.exists());

    let copy = directory.with_extension("copy");
    fs::create_dir(&copy).unwrap();
    fs::copy(away.join("table"), copy.join("table")).unwrap();
    fs::rename(copy, directory).unwrap();
    app.finish("again", "orders");
}

#[test]
fn nothing_is_created_or_reported_as_deleted_while_the_disk_is_away() {
    let fixture = Fixture { cluster: Cluster::start(), images: Images::serve() };
    let [used, deleted, new] = ["used", "deleted", "new"].map(|name| Application::new(&fixture, name, ""));
    used.write_table();
    deleted.write_table();
    let (volume, directory) = (deleted.volume(), deleted.directory());
    let root = directory.parent().unwrap();
    fs::create_dir(root.join("pvc-unknown")).unwrap();

    let away = take_away(root);
    used.start("reader", "cat table");
    new.start("first", "ls -A");
    deleted.kubectl.ok(&["delete", "pvc", "data", TIMEOUT]);
    used.expect_loss("reader");
    new.expect_loss("first");
    wait_for_event(&fixture.cluster.kubectl(), &volume, "VolumeFailedDelete");

    fs::rename(away, root).expect("the mount point is still empty");
    used.finish("reader", "orders");
    new.finish("first", "");
    deleted.kubectl.ok(&["wait", "--for=delete", &format!("pv/{volume}"), TIMEOUT]);
    assert!(!directory.exists());
    assert!(root.join("pvc-unknown").exists(), "a directory that the API does not know was deleted");
}

#[test]
fn a_container_restarts_on_its_volume_while_the_api_is_away() {
    let fixture = Fixture { cluster: Cluster::start(), images: Images::serve() };
    let app = Application::new(&fixture, "outage", "");
    app.start("restarted", "[ -e stop ] && touch restarted || ln -s /data/stop /stop");
    app.expect_output("restarted", "");
    let directory = app.directory();

    let _stopped = kernel::child(&fixture.cluster, "server-role").stop();
    fs::write(directory.join("stop"), "").unwrap();
    let restarted = wait::poll(wait::LIMIT, || directory.join("restarted").exists().then_some(()));
    assert!(restarted.is_some(), "the container did not restart");
}

#[test]
fn the_empty_mount_point_of_a_static_volume_is_neither_used_nor_recycled() {
    let fixture = fixture();
    let directory = fixture.cluster.folder().join("lost-static");
    let volume = json!({"spec": {"hostPath": {"path": directory}, "persistentVolumeReclaimPolicy": "Recycle"}});
    let app = Application::with_volume(&fixture, "lost-static", volume);
    app.write_table();

    fs::remove_dir_all(&directory).unwrap();
    app.start("reader", "ls -A; touch new");
    app.expect_loss("reader");
    app.accept_loss();
    app.finish("reader", "");

    let away = take_away(&directory);
    app.start("waiting", "true");
    app.expect_loss("waiting");
    app.kubectl.ok(&["delete", "pod/waiting", "pvc/data", TIMEOUT]);
    wait_for_event(&fixture.cluster.kubectl(), "lost-static", "VolumeFailedRecycle");
    fs::rename(away, &directory).unwrap();
    wait_for_field(&fixture.cluster, &app.kubectl, "pv/lost-static", ".status.phase", "Available");
    assert!(!directory.join("new").exists());
}

#[test]
fn a_volume_of_an_earlier_release_gets_a_record_and_never_starts_empty() {
    let fixture = fixture();
    let [present, missing] = ["earlier-present", "earlier-missing"].map(|name| fixture.cluster.folder().join(name));
    fs::create_dir(&present).unwrap();

    let app = Application::with_volume(&fixture, "earlier-present", volume_without_record(&present, "node"));
    let has_record = |annotations: &str| annotations.contains("used.bireme.dev/node");
    wait_for_field_where(&fixture.cluster, &app.kubectl, "pv/earlier-present", ".metadata.annotations", has_record);

    let app = Application::with_volume(&fixture, "earlier-missing", volume_without_record(&missing, "node"));
    app.start("reader", "ls -A");
    app.expect_loss("reader");
    app.accept_loss();
    app.finish("reader", "");
}

#[test]
fn a_claim_of_a_deleted_node_moves_once_its_loss_is_accepted() {
    let fixture = fixture();
    let volume = volume_without_record(&fixture.cluster.folder().join("stranded"), "deleted");
    let app = Application::with_volume(&fixture, "stranded", volume);
    wait_for_field(&fixture.cluster, &app.kubectl, "pvc/data", ".status.phase", "Bound");
    app.start("reader", "ls -A");
    app.expect_loss("reader");

    app.accept_loss();
    app.finish("reader", "");
    wait_for_field(&fixture.cluster, &app.kubectl, "pv/stranded", ".status.phase", "Released");
}

#[test]
fn mount_options_are_enforced_or_refused() {
    let fixture = fixture();
    fixture.cluster.kubectl().create(
        "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: with-options}\n\
         provisioner: bireme.dev/directories\nmountOptions: [ro, sync]\n",
    );
    let app = Application::new(&fixture, "mount-options", "storageClassName: with-options");
    app.start("reader", "touch x 2>/dev/null || grep \" /data \" /proc/mounts | grep -o noexec");
    wait_for_event(&app.kubectl, "reader", "the option \"sync\" cannot be applied to a directory");

    app.kubectl.ok(&["patch", "pv", &app.volume(), "-p", r#"{"spec": {"mountOptions": ["ro,noexec"]}}"#]);
    app.finish("reader", "noexec");
}

/// A loop device, which is detached when it is dropped.
struct LoopDevice(String);

impl Drop for LoopDevice {
    fn drop(&mut self) {
        Command::new("losetup").args(["--detach", &self.0]).status().ok();
    }
}

#[test]
fn a_block_device_is_mounted_but_never_formatted() {
    let fixture = fixture();
    let (image, content) = (fixture.cluster.folder().join("disk.img"), vec![7_u8; 8 << 20]);
    fs::write(&image, &content).unwrap();
    let attached = Command::new("losetup").args(["--find", "--show"]).arg(&image).output().unwrap();
    assert!(attached.status.success(), "{attached:?}");
    let device = LoopDevice(String::from_utf8(attached.stdout).unwrap().trim().to_owned());
    let format = || {
        wait::until_ok(|| {
            let output = Command::new("mkfs.ext4").args(["-q", "-F", &device.0]).output().unwrap();
            if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
        });
    };

    let app = Application::with_volume(&fixture, "block-device", json!({"spec": {"local": {"path": device.0}}}));
    app.start("writer", "echo orders >table");
    wait_for_event(&app.kubectl, "writer", "never formats");
    assert!(fs::read(&device.0).unwrap() == content, "the device was changed");

    format();
    app.finish("writer", "");
    app.start("reader", "cat table");
    app.finish("reader", "orders");

    format();
    app.start("later", "true");
    app.expect_loss("later");
    app.kubectl.ok(&["delete", "pod", "later", TIMEOUT]);
}
