//! Pods with Linux and Wasm containers: logs, exit codes, Services, limits and images.

use crate::support;
use crate::support::recorded_events::wait_for_event;

use crate::support::cluster::Cluster;
use crate::support::debian_registry::{DebianRegistry, PASSWORD, USER};
use crate::support::fixture::fixture;
use crate::support::images::{self, Images};
use crate::support::objects::{TIMEOUT, wait_for_field, wait_for_field_where};
use crate::support::tarball::{Entry, image_of};
use registry_client::Digest;
use registry_client::image_builder::{ImageFile, artifact, linux_image};
use registry_client::manifest::{ProcessConfig, host_architecture, media};
use serde_json::json;

/// A pod that runs once; the containers are YAML of one line each.
fn pod(name: &str, containers: &[&str]) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{app: {name}}}}}\nspec:\n  restartPolicy: Never\n  \
         terminationGracePeriodSeconds: 1\n  containers:\n  - {}\n",
        containers.join("\n  - ")
    )
}

#[test]
fn kubectl_shows_exit_codes_and_logs() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("exit-codes");
    let (busybox, module) = (images.busybox(), images.guest("hello-module"));
    let linux = format!("{{name: linux, image: '{busybox}', args: [sh, -c, 'echo out; echo err >&2; exit 4']}}");
    let wasm = format!("{{name: wasm, image: '{module}'}}");
    kubectl.create(&pod("once", &[&linux, &wasm]));
    wait_for_field(cluster, &kubectl, "pod/once", ".status.phase", "Failed");
    let code = |name: &str| {
        let path = format!("jsonpath={{.status.containerStatuses[?(@.name=='{name}')].state.terminated.exitCode}}");
        kubectl.ok(&["get", "pod", "once", "-o", &path])
    };
    assert_eq!((code("linux").as_str(), code("wasm").as_str()), ("4", "3"));
    let logs = kubectl.ok(&["logs", "once", "-c", "linux"]);
    assert!(logs == "out\nerr\n" || logs == "err\nout\n", "{logs}");
    assert_eq!(kubectl.ok(&["logs", "once", "-c", "wasm"]), "hello from a module\n");
    let table = kubectl.ok(&["get", "pods"]);
    let words: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(words[..4], ["once", "0/2", "Error", "0"]);
    let wide = kubectl.ok(&["get", "pods", "-o", "wide"]);
    assert!(wide.lines().nth(1).unwrap().contains(" node "), "{wide}");
}

#[test]
fn logs_are_followed_to_the_end_of_a_pod() {
    let images = Images::serve();
    let cluster = Cluster::ephemeral();
    let kubectl = cluster.kubectl();
    let script = "for i in 1 2 3; do echo line $i; sleep 0.3; done";
    let container = format!("{{name: main, image: '{}', args: [sh, -c, '{script}']}}", images.busybox());
    kubectl.create(&pod("talker", &[&container]));
    wait_for_field_where(&cluster, &kubectl, "pod/talker", ".status.phase", |phase| phase != "Pending");
    assert_eq!(kubectl.ok(&["logs", "--follow", "talker"]), "line 1\nline 2\nline 3\n");
    kubectl.ok(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/talker", TIMEOUT]);
    assert_eq!(kubectl.ok(&["logs", "--tail=1", "talker"]), "line 3\n");
    kubectl.ok(&["delete", "pod", "talker", TIMEOUT]);
    assert_eq!(kubectl.ok(&["get", "pods", "-o", "name"]), "");
}

#[test]
fn a_deployment_with_wasm_containers_is_reached_through_its_service() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("wasm-deployment");
    let (busybox, http) = (images.busybox(), images.guest("http-cases"));
    let manifest = format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {{name: linux, image: '{busybox}', args: [sh, -c, 'exec sleep 1000']}}
      - name: wasm
        image: '{http}'
        ports: [{{name: http, containerPort: 8080}}]
        readinessProbe: {{httpGet: {{path: /ready, port: http}}, periodSeconds: 1, timeoutSeconds: 60}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec:
  selector: {{app: web}}
  ports: [{{port: 80, targetPort: http}}]
"
    );
    kubectl.run_with(&["apply", "-f", "-"], &manifest).ok();
    kubectl.ok(&["rollout", "status", "deployment/web", TIMEOUT]);
    kubectl.ok(&["wait", "--for=condition=Ready", "pod", "-l", "app=web", TIMEOUT]);
    let table = kubectl.ok(&["get", "deployment", "web"]);
    let words: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(words[..4], ["web", "2/2", "2", "2"]);
    let address = kubectl.ok(&["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"]);
    let script = format!("until wget -q -O - http://{address}/from-a-pod; do sleep 0.2; done");
    kubectl.create(&pod("client", &[&format!("{{name: main, image: '{busybox}', args: [sh, -c, '{script}']}}")]));
    kubectl.ok(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/client", TIMEOUT]);
    let response = kubectl.ok(&["logs", "client"]);
    assert!(response.contains("/from-a-pod"), "{response}");
    for turn in 1..=20 {
        let response = support::http::get(&address, 80, &format!("/turn-{turn}"));
        assert!(response.contains(&format!("\r\n/turn-{turn}")), "request {turn} from the node: {response}");
    }
    kubectl.ok(&["delete", "deployment", "web"]);
}

#[test]
fn wasm_sockets_connect_only_to_granted_addresses() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("wasm-sockets");
    let guest = images.guest("hello-cli");
    // Nothing listens on the port: the kernel refuses granted connections, and the sandbox all others.
    let container = |name: &str| format!("{{name: {name}, image: '{guest}', args: [connect=9]}}");
    let names = ["none", "other", "range", "unreadable"];
    let manifest = pod("reach", &names.map(container).each_ref().map(String::as_str));
    let grants = "annotations: {wasm.bireme.dev/sockets.other: '127.0.0.1:8', \
                  wasm.bireme.dev/sockets.range: '127.0.0.0/8:9', wasm.bireme.dev/sockets.unreadable: 'localhost:9'}, ";
    kubectl.create(&manifest.replace("metadata: {", &format!("metadata: {{{grants}")));
    wait_for_field(cluster, &kubectl, "pod/reach", ".status.phase", "Failed");
    for (name, message) in [("none", "access-denied"), ("other", "access-denied"), ("range", "connection-refused")] {
        let logs = kubectl.ok(&["logs", "reach", "-c", name]);
        assert!(logs.contains(&format!("connect: {message}\n")), "{name}: {logs}");
    }
    let ended = "{.status.containerStatuses[?(@.name=='unreadable')].state.terminated}";
    let ended = kubectl.ok(&["get", "pod", "reach", "-o", &format!("jsonpath={ended}")]);
    assert!(
        ended.contains("StartError") && ended.contains("`localhost:9` is not a valid socket permission"),
        "{ended}"
    );
}

#[test]
fn memory_limits_hold_for_linux_and_wasm_containers() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("memory-limits");
    let limit = "resources: {limits: {memory: 16Mi}}";
    let (busybox, grow) = (images.busybox(), images.guest("grow"));
    let eat = "[sh, -c, 'exec dd if=/dev/zero of=/dev/null bs=64M count=1']";
    let linux = format!("{{name: linux, image: '{busybox}', args: {eat}, {limit}}}");
    let wasm = format!("{{name: wasm, image: '{grow}', {limit}}}");
    kubectl.create(&pod("hungry", &[&linux, &wasm]));
    let ended =
        |name: &str, field: &str| format!(".status.containerStatuses[?(@.name=='{name}')].state.terminated.{field}");
    wait_for_field(cluster, &kubectl, "pod/hungry", &ended("linux", "reason"), "OOMKilled");
    wait_for_field(cluster, &kubectl, "pod/hungry", &ended("linux", "exitCode"), "137");
    // Growing the memory fails in the guest, which reports it by this exit code.
    wait_for_field(cluster, &kubectl, "pod/hungry", &ended("wasm", "exitCode"), "7");
    wait_for_field(cluster, &kubectl, "pod/hungry", &ended("wasm", "reason"), "OOMKilled");
}

#[test]
fn whiteouts_remove_files_of_lower_layers() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("whiteouts");
    let busybox = std::fs::read(images::BUSYBOX).unwrap();
    let file = |path: &str| Entry::file(path, path.as_bytes());
    let below =
        [Entry::file("bin/sh", &busybox), file("files/kept"), file("files/gone"), file("folder/a"), file("folder/b")];
    // Both kinds of whiteouts of the OCI image specification: for a file, and opaque ones for a folder.
    let above = [file("files/.wh.gone"), file("folder/.wh..wh..opq"), file("folder/c")];
    let image = images.publish("layers", &image_of(&images.blobs, &[&below, &above]));
    let script = "cat /files/kept; echo; ls -A /files /folder";
    kubectl.create(&pod("layers", &[&format!("{{name: main, image: '{image}', args: [sh, -c, '{script}']}}")]));
    wait_for_field(cluster, &kubectl, "pod/layers", ".status.phase", "Succeeded");
    assert_eq!(kubectl.ok(&["logs", "layers"]), "files/kept\n/files:\nkept\n\n/folder:\nc\n");
}

#[test]
fn a_private_image_needs_a_pull_secret() {
    let images = Images::serve();
    let registry = DebianRegistry::closed();
    let image = registry.add_image("busybox", &images.blobs, &images::busybox(&images.blobs));
    let cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let manifest = pod("shy", &[&format!("{{name: main, image: '{image}', args: [sh, -c, 'echo seen']}}")]);
    kubectl.create(&manifest);
    let reason = ".status.containerStatuses[0].state.waiting.reason";
    wait_for_field(&cluster, &kubectl, "pod/shy", reason, "ImagePullBackOff");
    wait_for_event(&kubectl, "shy", "Warning Failed ");
    let described = kubectl.ok(&["describe", "pod", "shy"]);
    assert!(described.contains("Failed") && described.contains(&image), "{described}");
    kubectl.ok(&["delete", "pod", "shy", TIMEOUT]);
    let server = registry.address;
    let config = format!("{{auths: {{'{server}': {{username: {USER}, password: {PASSWORD}}}}}}}");
    let config: serde_json::Value = serde_yaml_ng::from_str(&config).unwrap();
    kubectl.create(&format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: door}}, type: kubernetes.io/dockerconfigjson, stringData: \
         {{.dockerconfigjson: '{config}'}}}}"
    ));
    kubectl.create(&manifest.replace("spec:\n", "spec:\n  imagePullSecrets: [{name: door}]\n"));
    kubectl.ok(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/shy", TIMEOUT]);
    assert_eq!(kubectl.ok(&["logs", "shy"]), "seen\n");
}

#[test]
fn an_image_of_debians_registry_runs() {
    let images = Images::serve();
    let registry = DebianRegistry::open();
    let image = registry.add_image("hello-cli", &images.blobs, &images::guest(&images.blobs, "hello-cli"));
    let cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    kubectl.create(&pod("guest", &[&format!("{{name: main, image: '{image}', args: [one, two]}}")]));
    kubectl.ok(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/guest", TIMEOUT]);
    let logs = kubectl.ok(&["logs", "guest"]);
    assert!(logs.contains("one") && logs.contains("two"), "{logs}");
}

/// Stores an index with an image for Linux and an artifact for `wasi/wasm`, like those of `docker buildx`.
fn store_index(images: &Images, linux: &Digest, wasm: &Digest) -> Digest {
    let entry = |digest: &Digest, os: &str, architecture: &str| {
        let size = images.blobs.read(digest).unwrap().len();
        json!({
            "mediaType": media::MANIFEST, "digest": digest, "size": size,
            "platform": { "os": os, "architecture": architecture },
        })
    };
    let manifests = [entry(wasm, "wasi", "wasm"), entry(linux, "linux", host_architecture())];
    let index = json!({ "schemaVersion": 2, "mediaType": media::INDEX, "manifests": manifests });
    images.blobs.put(index.to_string().as_bytes()).unwrap()
}

#[test]
fn the_runtime_class_selects_the_platform_of_an_image_index() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let (linux, wasm) = (images::busybox(&images.blobs), images::guest(&images.blobs, "hello-module"));
    let image = images.publish("both", &store_index(images, &linux, &wasm));
    let kubectl = cluster.kubectl().in_new_namespace("image-index");
    let container = format!("{{name: app, image: '{image}', args: [sh, -c, 'echo linux; exit 3']}}");
    for (name, class, message) in
        [("plain", "", "linux\n"), ("forced", "wasm", "hello from a module\n"), ("again", "", "linux\n")]
    {
        let class = format!("spec:\n  runtimeClassName: '{class}'\n");
        kubectl.create(&pod(name, &[&container]).replace("spec:\n", if name == "forced" { &class } else { "spec:\n" }));
        wait_for_field(cluster, &kubectl, &format!("pod/{name}"), ".status.phase", "Failed");
        assert_eq!(kubectl.ok(&["logs", name]), message, "{name}");
    }
}

#[test]
fn the_image_id_has_the_digest_that_the_tag_names() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("image-id");
    let image_id = |name: &str, image: &str, policy: &str| {
        let container = format!("{{name: app, image: '{image}', imagePullPolicy: {policy}, args: [sh, -c, exit]}}");
        kubectl.create(&pod(name, &[&container]));
        wait_for_field(cluster, &kubectl, &format!("pod/{name}"), ".status.phase", "Succeeded");
        kubectl.ok(&["get", "pod", name, "-o", "jsonpath={.status.containerStatuses[0].imageID}"])
    };

    // All three tags lead to the same manifest.
    let linux = images::busybox(&images.blobs);
    let index = |guest| store_index(images, &linux, &images::guest(&images.blobs, guest));
    let tags = [("one", index("hello-module")), ("two", index("hello-cli")), ("single", linux.clone())];
    let pulled = tags.map(|(tag, digest)| {
        let image = images.publish_as("identified", tag, &digest);
        let expected = format!("{}@{digest}", image.rsplit_once(':').unwrap().0);
        assert_eq!(image_id(tag, &image, "IfNotPresent"), expected);
        (image, expected)
    });

    let (image, expected) = &pulled[0];
    assert_eq!(image_id("present", image, "Never"), *expected);
    assert_eq!(image_id("pinned", expected, "Never"), *expected);
}

#[test]
fn wasm_artifacts_of_other_tools_run() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let bytes = std::fs::read(support::repository("samples/fixtures/hello-module.wasm")).unwrap();
    let process = ProcessConfig { entrypoint: Some(vec!["/app.wasm".into()]), ..ProcessConfig::default() };
    let file = ImageFile { path: "app.wasm".into(), mode: 0o644, content: bytes.clone() };
    let plain = linux_image(&images.blobs, &[file], process).unwrap();
    let config = json!({ "architecture": "wasm", "os": "wasip1", "rootfs": { "type": "layers", "diff_ids": [] } });
    let layer =
        |kind: &str| artifact(&images.blobs, (media::CONFIG, config.to_string().as_bytes()), (kind, &bytes)).unwrap();
    let kubectl = cluster.kubectl().in_new_namespace("other-tools");
    for (name, manifest) in [
        ("image", plain),
        ("runwasi", layer("application/vnd.bytecodealliance.wasm.module.layer.v0+wasm")),
        ("older", layer("application/vnd.wasm.content.layer.v1+wasm")),
    ] {
        let image = images.publish(name, &manifest);
        kubectl.create(&pod(name, &[&format!("{{name: app, image: '{image}'}}")]));
        wait_for_field(cluster, &kubectl, &format!("pod/{name}"), ".status.phase", "Failed");
        assert_eq!(kubectl.ok(&["logs", name]), "hello from a module\n", "{name}");
    }
}

#[test]
fn variables_come_from_a_file_that_an_init_container_wrote() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl().in_new_namespace("env-files");
    let image = fixture.images.busybox();
    let variable = |key: &str, optional: bool| json!({"name": key, "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "env", "key": key, "optional": optional}}});
    let init = json!({"name": "init", "image": image, "args": ["sh", "-c", "echo \"A='one two'\" > /v/env"],
        "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let main = json!({"name": "main", "image": image, "args": ["sh", "-c", "echo $A ${B-unset}"],
        "env": [variable("A", false), variable("B", true)]});
    let blocked = json!({"name": "without-key", "image": image, "args": ["true"], "env": [variable("B", false)]});
    let spec = json!({"restartPolicy": "Never", "initContainers": [init], "containers": [main, blocked],
        "volumes": [{"name": "v", "emptyDir": {}}]});

    kubectl.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}).to_string());

    let reasons = ".status.containerStatuses[*].state.*.reason";
    wait_for_field(&fixture.cluster, &kubectl, "pod/p", reasons, "Completed CreateContainerConfigError");
    assert_eq!(kubectl.ok(&["logs", "p", "-c", "main"]), "one two unset\n");
}
