//! Files of Wasm containers, as Dockerfiles and charts provide them.

use registry_client::image_builder::{ImageFile, linux_image};
use registry_client::manifest::ProcessConfig;

use crate::support::fixture::fixture;
use crate::support::objects::{self, wait_for_field};
use crate::support::repository;

#[test]
fn wasm_containers_see_files_of_their_image_and_single_files_of_volumes() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("wasm-files");
    // FROM scratch; COPY app.wasm greeting.txt /; ENTRYPOINT ["/app.wasm"]
    let file = |path: &str, content: &[u8]| ImageFile { path: path.into(), mode: 0o644, content: content.into() };
    let program = std::fs::read(repository("samples/fixtures/hello-cli.wasm")).unwrap();
    let files = [file("app.wasm", &program), file("greeting.txt", b"hi")];
    let process = ProcessConfig { entrypoint: Some(vec!["/app.wasm".into()]), ..ProcessConfig::default() };
    let image = images.publish("wasm-files", &linux_image(&images.blobs, &files, process).unwrap());
    let host_file = cluster.folder().join("host.txt");
    std::fs::write(&host_file, "of the node").unwrap();

    kubectl.create("{apiVersion: v1, kind: ConfigMap, metadata: {name: conf}, data: {app.yaml: 'a: 1'}}");
    kubectl.create("{apiVersion: v1, kind: Secret, metadata: {name: door}, stringData: {key: open}}");
    let arguments = "'cat=/greeting.txt', 'cat=/etc/app/app.yaml', 'cat=/etc/app/key', 'cat=/name', 'cat=/host.txt'";
    let mounts = "{name: conf, mountPath: /etc/app/app.yaml, subPath: app.yaml}, \
                  {name: door, mountPath: /etc/app/key, subPath: key}, \
                  {name: info, mountPath: /name, subPath: name}, {name: host, mountPath: /host.txt}";
    let container = |name: &str, image: &str| {
        format!("{{name: {name}, image: '{image}', args: [{arguments}], volumeMounts: [{mounts}]}}")
    };
    let containers = [container("layers", &image), container("artifact", &images.guest("hello-cli"))];
    let volumes = format!(
        "volumes: [{{name: conf, configMap: {{name: conf}}}}, {{name: door, secret: {{secretName: door}}}}, \
         {{name: info, projected: {{sources: [{{downwardAPI: {{items: \
         [{{path: name, fieldRef: {{fieldPath: metadata.name}}}}]}}}}]}}}}, \
         {{name: host, hostPath: {{path: {}, type: File}}}}]",
        host_file.display()
    );
    let containers: Vec<&str> = containers.iter().map(String::as_str).collect();
    objects::create(&kubectl, &objects::pod("reader", &containers, &["restartPolicy: Never", &volumes]));
    wait_for_field(cluster, &kubectl, "pod/reader", ".status.phase", "Succeeded");
    for (container, greeting) in [("layers", "hi"), ("artifact", "no-entry")] {
        let logs = kubectl.ok(&["logs", "reader", "-c", container]);
        let found: Vec<&str> = logs.lines().filter_map(|line| line.strip_prefix("file: ")).collect();
        assert_eq!(found, [greeting, "a: 1", "open", "reader", "of the node"], "{container}: {logs}");
    }
}
