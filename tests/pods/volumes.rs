//! Volumes in Linux and Wasm containers: projected objects and their updates, persistent volumes, images, and errors.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::fixture::{Fixture, fixture};
use crate::support::images::Images;
use crate::support::kernel;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{TIMEOUT, create, field, pod, wait_for_field, wait_for_field_where};
use crate::support::recorded_events::wait_for_event;
use crate::support::wait::{self, LIMIT};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Longest wait for a change to reach a volume: less than the minute after which a node updates all volumes anyway.
const SOON: Duration = Duration::from_secs(40);
const NEVER: &str = "restartPolicy: Never";
/// Patch that expands a claim.
const EXPAND_CLAIM: &str = "{\"spec\": {\"resources\": {\"requests\": {\"storage\": \"3Gi\"}}}}";

impl Fixture {
    /// Creates a namespace and returns a kubectl for it.
    fn kubectl(&self, namespace: &str) -> Kubectl {
        self.cluster.kubectl().in_new_namespace(namespace)
    }

    /// A Linux container that runs a script.
    fn shell(&self, name: &str, script: &str, mounts: &str) -> String {
        let image = self.images.busybox();
        format!("{{name: {name}, image: '{image}', args: [sh, -c, '{script}'], volumeMounts: [{mounts}]}}")
    }

    /// A Wasm container that reads and writes files.
    fn guest(&self, name: &str, arguments: &str, mounts: &str) -> String {
        let image = self.images.guest("hello-cli");
        format!("{{name: {name}, image: '{image}', args: [{name}, {arguments}], volumeMounts: [{mounts}]}}")
    }

    /// Waits until a pod has succeeded.
    #[track_caller]
    fn wait_for_success(&self, kubectl: &Kubectl, name: &str) {
        wait_for_field(&self.cluster, kubectl, &format!("pod/{name}"), ".status.phase", "Succeeded");
    }
}

/// Log of a container, without the lines of the guest `hello-cli` about its arguments and environment.
fn container_log(kubectl: &Kubectl, pod: &str, container: &str) -> String {
    // This fails, with no output, while the container has not started.
    let log = kubectl.run(&["logs", pod, "-c", container]).stdout;
    let lines = log.lines().filter(|line| !line.starts_with("arguments: ") && !line.starts_with("environment: "));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn projected_volumes_have_the_requested_files_and_follow_changes() {
    let fixture = fixture();
    let kubectl = fixture.kubectl("files");
    create(
        &kubectl,
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\ndata: {a: one, b: two}\n---\n\
         apiVersion: v1\nkind: ConfigMap\nmetadata: {name: fixed}\nimmutable: true\ndata: {f: fixed}\n---\n\
         apiVersion: v1\nkind: Secret\nmetadata: {name: key}\nstringData: {k: secret}\n",
    );
    let sources = "sources: [{configMap: {name: map, items: [{key: a, path: dir/a, mode: 0604}]}}, {secret: {name: key}}, \
                   {configMap: {name: fixed}}, {configMap: {name: later, optional: true}}, \
                   {downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}, \
                   {path: cpu, resourceFieldRef: {containerName: shell, resource: requests.cpu, divisor: 1m}}]}}]";
    let volumes = format!(
        "volumes: [{{name: all, projected: {{defaultMode: 0440, {sources}}}}}, {{name: map, configMap: {{name: map}}}}]"
    );
    // Prints the files at the start, and again after each change.
    let script = "cd /all; stat -L -c \"%a %u:%g %n\" dir/a k labels; cat k cpu; echo; touch x 2>/dev/null || echo closed; \
                  while true; do now=\"$(cat dir/a) $(cat f) $(cat labels | tr \"\\n\" \" \") $(cat l 2>/dev/null) \
                  $(cat /one)\"; \
                  [ \"$now\" = \"$old\" ] || echo \"$now\"; old=\"$now\"; sleep 0.1; done";
    let mounts = "{name: all, mountPath: /all}, {name: map, mountPath: /one, subPath: a}";
    let shell = fixture
        .shell("shell", script, mounts)
        .replace("volumeMounts", "resources: {requests: {cpu: 250m}}, volumeMounts");
    let guest = fixture.guest(
        "guest",
        "cat=/all/dir/a, cat=/all/k, write=/all/x, cat=/one/b",
        "{name: all, mountPath: /all}, {name: map, mountPath: /one}",
    );
    let server = fixture.images.guest("http-cases");
    let port = "ports: [{containerPort: 8080}], volumeMounts: [{name: all, mountPath: /all}]";
    let server = format!("{{name: server, image: '{server}', {port}}}");
    let fields = ["securityContext: {fsGroup: 4321}", "initContainers:", &format!("- {guest}"), &volumes];
    create(&kubectl, &pod("shown", &[&shell, &server], &fields));
    wait_for_field(&fixture.cluster, &kubectl, "pod/shown", ".status.phase", "Running");
    let expected = "604 0:4321 dir/a\n440 0:4321 k\n440 0:4321 labels\nsecret250\nclosed\n\
                  one fixed app=\"shown\"  one";
    // `fsGroup` gets the owner's permissions.
    let expected = expected.replacen("604", "644", 1);
    let log =
        wait::poll(SOON, || Some(container_log(&kubectl, "shown", "shell")).filter(|log| log.contains("one fixed")));
    assert_eq!(log.as_deref(), Some(&*expected), "{}", fixture.cluster.logs());
    assert_eq!(container_log(&kubectl, "shown", "guest"), "file: one\nfile: secret\nwrite: not-permitted\nfile: two");
    create(&kubectl, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: later}\ndata: {l: later}\n");
    kubectl.ok(&["patch", "configmap", "map", "-p", "{\"data\": {\"a\": \"changed\"}}"]);
    kubectl.ok(&["label", "pod", "shown", "stage=two"]);
    let expected = "changed fixed app=\"shown\" stage=\"two\" later one";
    let seen = wait::poll(SOON, || container_log(&kubectl, "shown", "shell").ends_with(expected).then_some(()));
    assert!(seen.is_some(), "{}\n{}", container_log(&kubectl, "shown", "shell"), fixture.cluster.logs());
    let read = ["exec", "shown", "-c", "server", "--", "cat", "/all/dir/a"];
    assert_eq!(kubectl.ok(&read), "changed", "the running guest does not see the change");
    kubectl.ok(&["delete", "pod", "shown", TIMEOUT]);
}

/// Kubernetes 1.34 runs the same mounts. The pod's token is mounted below `/var/run/secrets`.
#[test]
fn volumes_inside_a_config_map_or_secret_are_mounted_and_survive_updates() {
    let fixture = fixture();
    let kubectl = fixture.kubectl("nested");
    create(
        &kubectl,
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\ndata: {a: one}\n---\n\
         apiVersion: v1\nkind: Secret\nmetadata: {name: key}\nstringData: {k: secret}\n",
    );
    let volumes = "volumes: [{name: map, configMap: {name: map}}, {name: key, secret: {secretName: key}}]";
    let mounts = "{name: map, mountPath: /app}, {name: key, mountPath: /app/tls/main}, \
                  {name: key, mountPath: /var/run/secrets}";
    let script = "while true; do \
                  echo $(ls /app) $(cat /app/tls/main/k /var/run/secrets/kubernetes.io/serviceaccount/namespace); \
                  sleep 0.2; done";
    let guest = format!("- {}", fixture.guest("guest", "cat=/app/a, cat=/app/tls/main/k", mounts));
    create(&kubectl, &pod("nested", &[&fixture.shell("shell", script, mounts)], &["initContainers:", &guest, volumes]));

    let wait_for_line = |line: &str| {
        let seen = wait::poll(LIMIT, || container_log(&kubectl, "nested", "shell").ends_with(line).then_some(()));
        assert!(seen.is_some(), "{}\n{}", container_log(&kubectl, "nested", "shell"), fixture.cluster.logs());
    };
    wait_for_line("a tls secretnested");
    assert_eq!(container_log(&kubectl, "nested", "guest"), "file: one\nfile: secret");

    kubectl.ok(&["patch", "configmap", "map", "-p", "{\"data\": {\"a\": null, \"b\": \"two\"}}"]);
    wait_for_line("b tls secretnested");
    kubectl.ok(&["delete", "pod", "nested", TIMEOUT]);
}

#[test]
fn a_token_is_private_to_the_user_of_its_pod_unless_a_wasm_container_mounts_it() {
    let fixture = fixture();
    let kubectl = fixture.kubectl("token-modes");
    let volume = |name: &str, token: &str| {
        format!("{{name: {name}, projected: {{sources: [{{serviceAccountToken: {token}}}]}}}}")
    };
    let volumes = format!("volumes: [{}, {}]", volume("own", "{path: token}"), volume("shared", "{path: token}"));
    let shared = "{name: shared, mountPath: /shared}";
    let guest = format!("- {}", fixture.guest("guest", "cat=/shared/token", shared));
    let script = "stat -L -c \"%a %u\" /own/token /shared/token; sleep 1000";
    let shell = fixture.shell("shell", script, &format!("{{name: own, mountPath: /own}}, {shared}"));
    create(
        &kubectl,
        &pod("user", &[&shell], &["securityContext: {runAsUser: 1000}", "initContainers:", &guest, &volumes]),
    );

    let log =
        wait::poll(LIMIT, || Some(container_log(&kubectl, "user", "shell")).filter(|log| log.lines().count() == 2));
    assert_eq!(log.as_deref(), Some("600 1000\n644 1000"), "{}", fixture.cluster.logs());
    assert!(container_log(&kubectl, "user", "guest").starts_with("file: ey"), "the guest cannot read its token");
    kubectl.ok(&["delete", "pod", "user", "--wait=false"]);
}

#[test]
fn a_projected_token_authenticates_its_pod() {
    let fixture = fixture();
    let kubectl = fixture.kubectl("tokens");
    let projected = "{sources: [{serviceAccountToken: {path: token, expirationSeconds: 600}}]}";
    let reader = fixture.shell("reader", "cat /t/token; echo; sleep 1000", "{name: t, mountPath: /t}");
    create(&kubectl, &pod("bearer", &[&reader], &[&format!("volumes: [{{name: t, projected: {projected}}}]")]));
    let found =
        wait::poll(LIMIT, || Some(container_log(&kubectl, "bearer", "reader")).filter(|token| !token.is_empty()));
    let token = found.unwrap_or_else(|| panic!("there is no token\n{}", fixture.cluster.logs()));
    let server = kubectl.ok(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"]);
    let list_pods = |token: &str| {
        let options = ["--kubeconfig=/dev/null", "--insecure-skip-tls-verify", "--server", &server, "--token", token];
        kubectl.run(&[&["get", "--raw", "/api/v1/namespaces/tokens/pods"], &options[..]].concat()).expect_failure(1)
    };
    let authenticated = "User \"system:serviceaccount:tokens:default\" cannot list resource";
    assert!(list_pods(&token).contains(authenticated), "{}", list_pods(&token));
    assert!(list_pods(&kubectl.ok(&["create", "token", "default"])).contains(authenticated));
    assert!(list_pods(&format!("{token}x")).contains("Unauthorized"));
    kubectl.ok(&["delete", "pod", "bearer", TIMEOUT]);
    assert!(list_pods(&token).contains("Unauthorized"), "the token is valid after the deletion of its pod");
}

#[test]
fn a_claim_gets_a_directory_that_is_removed_with_it() {
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.kubectl("claims"));
    let claim = |name: &str| {
        format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\n\
             spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}\n"
        )
    };
    create(&kubectl, &claim("data"));
    wait_for_event(&kubectl, "data", "waiting for first consumer to be created before binding");
    let volumes = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]";
    let mount = "{name: v, mountPath: /data}";
    let write = format!("- {}", fixture.shell("write", "echo of linux > /data/a; stat -c \"%a %g\" /data", mount));
    let guest = fixture.guest("guest", "cat=/data/a, write=/data/b", mount);
    create(&kubectl, &pod("first", &[&guest], &[NEVER, "initContainers:", &write, volumes]));
    fixture.wait_for_success(&kubectl, "first");
    assert_eq!(container_log(&kubectl, "first", "write"), "777 0");
    assert_eq!(container_log(&kubectl, "first", "guest"), "file: of linux\nwrite: 20 bytes");
    assert_eq!(field(&kubectl, "pvc/data", ".status['phase', 'capacity']"), "Bound {\"storage\":\"1Gi\"}");

    // An unprivileged user accesses the files by its `fsGroup`.
    let read = fixture.shell(
        "read",
        "cat /data/a; stat -c \"%a %g\" /data/a; echo more >> /data/a && mkdir /data/sub/own; echo done; sleep 1000",
        "{name: v, mountPath: /data}, {name: v, mountPath: /sub, subPath: sub}",
    );
    let user = "securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 4321}";
    create(&kubectl, &pod("second", &[&read], &[user, volumes]));
    let expected = "of linux\n664 4321\ndone";
    let seen = wait::poll(LIMIT, || Some(container_log(&kubectl, "second", "read")).filter(|log| log == expected));
    assert!(seen.is_some(), "{}\n{}", kubectl.run(&["logs", "second"]), cluster.logs());

    kubectl.ok(&["patch", "pvc", "data", "-p", EXPAND_CLAIM]);
    wait_for_field(cluster, &kubectl, "pvc/data", ".status.capacity.storage", "3Gi");

    let volume = field(&kubectl, "pvc/data", ".spec.volumeName");
    let directory = field(&kubectl, &format!("pv/{volume}"), ".spec.local.path");
    assert_eq!(fs::read_to_string(Path::new(&directory).join("a")).unwrap(), "of linux\nmore\n");
    assert!(Path::new(&directory).join("sub/own").is_dir(), "the directory of a subPath is not writable for `fsGroup`");
    kubectl.ok(&["delete", "pvc", "data", "--wait=false"]);
    assert!(kubectl.ok(&["get", "pvc", "data"]).contains("Terminating"), "the claim was deleted while a pod uses it");
    kubectl.ok(&["delete", "pod", "first", "second", TIMEOUT]);
    kubectl.ok(&["wait", "--for=delete", "pvc/data", TIMEOUT]);
    kubectl.ok(&["wait", "--for=delete", &format!("pv/{volume}"), TIMEOUT]);
    assert!(!Path::new(&directory).exists(), "{directory} is left");

    // An ephemeral volume is deleted with its pod.
    let spec = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    let own = format!("volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{{spec}}}}}}}]");
    create(&kubectl, &pod("own", &[&fixture.shell("main", "touch /data/x; ls /data", mount)], &[NEVER, &own]));
    fixture.wait_for_success(&kubectl, "own");
    assert_eq!(container_log(&kubectl, "own", "main"), "x");
    kubectl.ok(&["delete", "pod", "own", TIMEOUT]);
    kubectl.ok(&["wait", "--for=delete", "pvc/own-v", TIMEOUT]);
}

#[test]
fn existing_persistent_volumes_are_bound_and_reclaimed() {
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.kubectl("by-hand"));
    let folder = cluster.folder().join("by-hand");
    for name in ["recycled", "local"] {
        fs::create_dir_all(folder.join(name)).unwrap();
        fs::write(folder.join(name).join("f"), name).unwrap();
    }
    let volume = |name: &str, policy: &str, source: &str| {
        format!(
            "apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: {name}, labels: {{kind: {name}}}}}\n\
             spec: {{capacity: {{storage: 5Gi}}, accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: {policy}, \
             storageClassName: hand, {source}}}\n---\n"
        )
    };
    let claim = |name: &str| {
        format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\nspec: {{accessModes: [ReadWriteOnce], \
             storageClassName: hand, selector: {{matchLabels: {{kind: {name}}}}}, \
             resources: {{requests: {{storage: 1Gi}}}}}}\n---\n"
        )
    };
    let at = |name: &str| format!("path: {}", folder.join(name).display());
    let affinity = |node: &str| {
        let term = format!("{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}]}}");
        format!("nodeAffinity: {{required: {{nodeSelectorTerms: [{term}]}}}}")
    };
    let volumes = [
        volume("recycled", "Recycle", &format!("hostPath: {{{}}}", at("recycled"))),
        volume("local", "Retain", &format!("local: {{{}}}, {}", at("local"), affinity("node"))),
        volume("away", "Retain", &format!("local: {{{}}}, {}", at("local"), affinity("elsewhere"))),
        volume("empty", "Retain", &format!("local: {{{}}}, {}", at("missing"), affinity("node"))),
    ];
    let names = ["recycled", "local", "away", "empty"];
    create(&kubectl, &(volumes.concat() + &names.map(claim).concat()));
    let create_pod = |name: &str| {
        let fields =
            [NEVER.to_owned(), format!("volumes: [{{name: v, persistentVolumeClaim: {{claimName: {name}}}}}]")];
        let shell = fixture.shell("main", "cat /data/f", "{name: v, mountPath: /data}");
        create(&kubectl, &pod(name, &[&shell], &fields.each_ref().map(String::as_str)));
    };
    names.iter().for_each(|name| create_pod(name));
    for name in ["recycled", "local"] {
        fixture.wait_for_success(&kubectl, name);
        assert_eq!(container_log(&kubectl, name, "main"), name);
    }
    let conflict = "0/1 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity.";
    wait_for_event(&kubectl, "away", conflict);
    let missing = folder.join("missing");
    let words = format!("volume \"empty\" : path \"{}\" does not exist", missing.display());
    wait_for_event(&kubectl, "empty", &format!("MountVolume.NewMounter initialization failed for {words}"));
    fs::create_dir(&missing).unwrap();
    wait_for_field_where(cluster, &kubectl, "pod/empty", ".status.phase", |phase| phase == "Failed");

    kubectl.ok(&["delete", "pod", "recycled", "local", "away", "empty", TIMEOUT]);
    kubectl.ok(&["delete", "pvc", "recycled", "local", "away", "empty", TIMEOUT]);
    wait_for_field(cluster, &kubectl, "pv/recycled", ".status.phase", "Available");
    assert_eq!(fs::read_dir(folder.join("recycled")).unwrap().count(), 0, "the recycled volume is not empty");
    wait_for_field(cluster, &kubectl, "pv/local", ".status.phase", "Released");
    assert!(folder.join("local/f").exists(), "the retained volume was deleted");
    kubectl.ok(&["delete", "pv", "recycled", "local", "away", "empty", TIMEOUT]);
}

#[test]
fn a_volume_shows_the_files_of_an_image() {
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.kubectl("images"));
    let (busybox, module) = (fixture.images.busybox(), fixture.images.guest("hello-module"));
    let volumes = format!(
        "volumes: [{{name: files, image: {{reference: '{busybox}'}}}}, {{name: module, image: {{reference: '{module}'}}}}]"
    );
    let mounts = "{name: files, mountPath: /files}, {name: module, mountPath: /module}, \
                  {name: files, mountPath: /part, subPath: bin}";
    let script = "ls /files /part /module; touch /files/x 2>/dev/null || echo closed; \
                  /files/bin/sh -c true 2>/dev/null || echo inert";
    let guest = fixture.guest("guest", "cat=/module/none, write=/files/x", mounts);
    create(&kubectl, &pod("shows", &[&fixture.shell("shell", script, mounts), &guest], &[NEVER, &volumes]));
    fixture.wait_for_success(&kubectl, "shows");
    let listed = "/files:\nbin\n\n/module:\nhello-module.wasm\n\n/part:\nbusybox\nsh\nclosed\ninert";
    assert_eq!(container_log(&kubectl, "shows", "shell"), listed);
    assert_eq!(container_log(&kubectl, "shows", "guest"), "file: no-entry\nwrite: not-permitted");
    let missing = busybox.replace("busybox", "missing");
    let volumes = format!("volumes: [{{name: files, image: {{reference: '{missing}'}}}}]");
    create(
        &kubectl,
        &pod("waits", &[&fixture.shell("shell", "true", "{name: files, mountPath: /files}")], &[NEVER, &volumes]),
    );
    wait_for_field(cluster, &kubectl, "pod/waits", ".status.containerStatuses[0].state.waiting.reason", "ErrImagePull");
    kubectl.ok(&["delete", "pod", "shows", "waits", TIMEOUT]);
}

/// CVE-2017-1002101 and CVE-2021-25741: a container exchanges a directory that others mount by `subPath` with a symbolic link.
#[test]
fn a_symbolic_link_in_a_volume_never_exposes_the_node() {
    const STARTS: usize = 12;
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.kubectl("tricks"));
    let outside = cluster.folder().join("outside");
    fs::create_dir_all(outside.join("below")).unwrap();
    fs::write(outside.join("below/marker"), "of the node").unwrap();
    let shared = cluster.folder().join("shared");
    let volumes = format!("volumes: [{{name: v, hostPath: {{path: {}, type: DirectoryOrCreate}}}}]", shared.display());
    // `x/below` exists most of the time, because a container with a missing subPath does not start.
    let exchange = format!(
        "cd /v; while true; do mkdir -p x/below; mv x y; ln -s {} x; rm -f x; mv y x; done 2>/dev/null",
        outside.display()
    );
    create(&kubectl, &pod("attacker", &[&fixture.shell("main", &exchange, "{name: v, mountPath: /v}")], &[&volumes]));
    wait_for_field(cluster, &kubectl, "pod/attacker", ".status.phase", "Running");
    let part = "{name: v, mountPath: /part, subPath: x/below}";
    let victims = (0..STARTS).map(|nth| match nth % 2 {
        0 => fixture.shell(&format!("linux-{nth}"), "cat /part/marker || true", part),
        _ => fixture.guest(&format!("wasm-{nth}"), "cat=/part/marker", part),
    });
    let victims: Vec<String> = victims.map(|victim| format!("- {victim}")).collect();
    let fields =
        [&[NEVER, "initContainers:"], &*victims.iter().map(String::as_str).collect::<Vec<_>>(), &[&*volumes]].concat();
    create(&kubectl, &pod("victims", &[&fixture.shell("main", "true", "")], &fields));
    fixture.wait_for_success(&kubectl, "victims");
    let logs = kubectl.ok(&["logs", "victims", "--all-containers"]);
    assert!(!logs.contains("of the node"), "{logs}");
    assert_eq!(fs::read_dir(outside.join("below")).unwrap().count(), 1, "a file was created on the node");
    kubectl.ok(&["delete", "pod", "attacker", "victims", TIMEOUT]);
}

#[test]
fn missing_sources_of_volumes_are_reported_in_the_kubelets_words() {
    let fixture = fixture();
    let kubectl = fixture.kubectl("lacking");
    let mount = "{name: v, mountPath: /v}";
    let node = "nodeName: node";
    let file = fixture.cluster.folder().join("up.log").display().to_string();
    let (typed, no_directory) =
        (format!("hostPath: {{path: {file}, type: Directory}}"), format!("{file} is not a directory"));
    let fetched = "failed to fetch PVC from API server: persistentvolumeclaims \"none\" not found";
    let keyless = "secret: {secretName: some, items: [{key: none, path: p}]}";
    let cases = [
        ("typed", &*typed, format!("hostPath type check failed: {no_directory}")),
        ("mapless", "configMap: {name: none}", "configmap \"none\" not found".to_owned()),
        ("keyless", keyless, "references non-existent secret key: none".to_owned()),
        (
            "claimless",
            "persistentVolumeClaim: {claimName: none}",
            format!("error processing PVC lacking/none: {fetched}"),
        ),
        ("unbound", "persistentVolumeClaim: {claimName: waits}", "PVC lacking/waits: PVC is not bound".to_owned()),
    ];
    create(
        &kubectl,
        "apiVersion: v1\nkind: Secret\nmetadata: {name: some}\n---\napiVersion: v1\nkind: PersistentVolumeClaim\n\
         metadata: {name: waits}\nspec: {accessModes: [ReadWriteOnce], storageClassName: none, \
         resources: {requests: {storage: 1Gi}}}\n",
    );
    for (name, source, _) in &cases {
        let volumes = format!("volumes: [{{name: v, {source}}}]");
        create(&kubectl, &pod(name, &[&fixture.shell("main", "true", mount)], &[node, &volumes]));
    }
    for (name, _, words) in &cases {
        wait_for_event(&kubectl, name, words);
    }
    wait_for_event(&kubectl, "waits", "storageclass.storage.k8s.io \"none\" not found");
    let output = kubectl.run(&["patch", "pvc", "waits", "-p", EXPAND_CLAIM]);
    assert!(output.expect_failure(1).contains("spec is immutable after creation except resources.requests"));
    kubectl.ok(&["delete", "pods", "--all", TIMEOUT]);
}

#[test]
fn host_paths_survive_the_cleanup_after_a_killed_cluster() {
    let images = Images::serve();
    let mut cluster = Cluster::ephemeral();
    let shown = tempfile::tempdir().unwrap();
    fs::create_dir(shown.path().join("part")).unwrap();
    fs::write(shown.path().join("part/file"), "of the node").unwrap();
    let volumes = format!("volumes: [{{name: v, hostPath: {{path: {}}}}}]", shown.path().display());
    let mount = "volumeMounts: [{name: v, mountPath: /v, subPath: part}]";
    let shell = format!("{{name: main, image: '{}', args: [sh, -c, 'sleep 1000'], {mount}}}", images.busybox());
    create(&cluster.kubectl(), &pod("shows", &[&shell], &[&volumes]));
    wait_for_field(&cluster, &cluster.kubectl(), "pod/shows", ".status.phase", "Running");
    // The agent cannot unmount, so the janitor must do it before it removes the cluster's directory.
    let node = kernel::child(&cluster, "node-role");
    kill(Pid::from_raw(node.0), Signal::SIGKILL).unwrap();
    cluster.kill();
    drop(cluster);
    assert_eq!(fs::read_to_string(shown.path().join("part/file")).unwrap(), "of the node");
}

#[test]
fn a_class_can_enforce_the_size_of_its_volumes_and_backup_agents_find_them() {
    let fixture = fixture();
    let kubectl = fixture.kubectl("sized");
    create(
        &kubectl,
        "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: sized}, provisioner: bireme.dev/directories, \
         allowVolumeExpansion: true, parameters: {enforceSize: 'true'}}\n---\n\
         {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, \
         spec: {storageClassName: sized, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}\n",
    );
    let volumes = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}, {name: scratch, emptyDir: {}}]";
    let start = |name: &str, script: &str| {
        let script = format!("echo {name} > /scratch/file; echo \"[$({script})]\"; trap exit TERM; sleep 600 & wait");
        let container =
            fixture.shell("main", &script, "{name: v, mountPath: /data}, {name: scratch, mountPath: /scratch}");
        create(&kubectl, &pod(name, &[&container], &[volumes, "securityContext: {runAsUser: 5}"]));
        wait::until_ok(|| Some(container_log(&kubectl, name, "main")).filter(|log| log.ends_with(']')).ok_or(name))
    };
    let fill = "dd if=/dev/zero of=/data/large bs=1M count=20 2>&1 | grep -c \"No space\"; rm /data/large";
    assert_eq!(start("first", &format!("ls -A /data; {fill}; echo kept > /data/file")), "[1]");
    assert_eq!(start("second", "cat /data/file"), "[kept]");

    let pods = format!("/pods/{}/volumes/*", field(&kubectl, "pod/first", ".metadata.uid"));
    let script = format!("cat {pods}/scratch/file {pods}/{}/file", field(&kubectl, "pvc/data", ".spec.volumeName"));
    let agent = fixture.shell("main", &script, "{name: v, mountPath: /pods, readOnly: true}");
    let host_path = "volumes: [{name: v, hostPath: {path: /var/lib/kubelet/pods, type: Directory}}]";
    create(&kubectl, &pod("agent", &[&agent], &[host_path, NEVER]));
    fixture.wait_for_success(&kubectl, "agent");
    assert_eq!(container_log(&kubectl, "agent", "main"), "first\nkept");

    kubectl.ok(&["patch", "pvc/data", "-p", &EXPAND_CLAIM.replace("3Gi", "64Mi")]);
    wait_for_field_where(&fixture.cluster, &kubectl, "pvc/data", ".status", |status| status.contains("ResizePending"));
    kubectl.ok(&["delete", "pods", "--all", TIMEOUT]);
    assert_eq!(start("third", &format!("{fill}; cat /data/file")), "[0\nkept]");
    wait_for_field(&fixture.cluster, &kubectl, "pvc/data", ".status.capacity.storage", "64Mi");
    kubectl.ok(&["delete", "pods,pvc", "--all", TIMEOUT]);
}
