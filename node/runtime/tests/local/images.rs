//! Tests of images as builders write them.

mod forms;

use std::path::PathBuf;

use registry_client::archive::{ExportedImage, write};
use registry_client::image_builder::artifact;
use registry_client::manifest::media;
use runtime_contract::{Mount, Security};

use crate::node::{Node, default_config, shell_config};

/// The reports of process and files were recorded from containerd 1.6 with runc, in pods of Kubernetes 1.34. To record a new
/// form, let `IMAGE_ARCHIVES=DIRECTORY` write the images for `ctr images import`.
pub(crate) async fn images_of_all_builders_run_as_with_containerd() {
    let mut node = Node::start().await;
    node.run_sandbox("pod").await;
    let mut reports = String::new();
    for form in forms::all() {
        let digest = form.store(&node.blobs);
        node.repositories.publish(form.name, "1", &digest).unwrap();
        if let Some(directory) = std::env::var_os("IMAGE_ARCHIVES") {
            let file = std::fs::File::create(PathBuf::from(directory).join(form.name)).unwrap();
            let reference = Some(format!("docker.io/library/{}:1", form.name).parse().unwrap());
            write(&[ExportedImage { digest, reference }], &node.blobs, file).unwrap();
        }
        let image = node.pull(form.name).await;
        let mut config = default_config("pod", &image);
        form.name.clone_into(&mut config.name);
        let id = node.start_container(config).await;
        let exit = node.wait_for_exit(&id).await;
        let report = node.read_log(&id).await.replace("stdout F ", "");
        reports.push_str(&format!("== {}: {}\n{report}", form.name, exit.code));
    }
    expect_test::expect_file!["images/reports.txt"].assert_eq(&reports);
}

pub(crate) async fn image_volumes_are_writable_in_a_read_only_container() {
    let mut node = Node::start().await;
    node.run_sandbox("pod").await;
    let form = forms::volumes();
    node.repositories.publish(form.name, "1", &form.store(&node.blobs)).unwrap();
    let image = node.pull(form.name).await;
    let script = "for d in /data /srv/db /srv /tmp; do /bin/busybox touch $d/x 2>/dev/null && echo $d; done; false";
    let mine = tempfile::tempdir().unwrap();
    let mut config = shell_config("pod", &image, script);
    config.security = Security { read_only_root: true, ..Security::default() };
    let id = node.start_container(config.clone()).await;
    assert_eq!(node.wait_for_exit(&id).await.code, 1);
    assert_eq!(node.read_log(&id).await, "stdout F /data\nstdout F /srv/db\n");

    // A volume of the pod replaces that of the image, and another container begins anew.
    config.mounts = vec![Mount::new(mine.path(), "/srv/db", false)];
    config.command[3] = "/bin/busybox ls -A /data /srv/db".to_owned();
    config.attempt = 1;
    let id = node.start_container(config).await;
    assert_eq!(node.wait_for_exit(&id).await.code, 0);
    assert_eq!(node.read_log(&id).await.replace("stdout F ", ""), "/data:\n\n/srv/db:\n");
}

/// `oras push REFERENCE hello.wasm`, without the type of the file.
pub(crate) async fn a_module_that_was_pushed_without_its_type_runs() {
    let mut node = Node::start().await;
    node.run_sandbox("pod").await;
    let module = concat!(env!("CARGO_MANIFEST_DIR"), "/../../samples/fixtures/hello-module.wasm");
    let module = std::fs::read(module).unwrap();
    let config = ("application/vnd.oci.empty.v1+json", &b"{}"[..]);
    let digest = artifact(&node.blobs, config, (media::LAYER, &module)).unwrap();
    node.repositories.publish("untyped", "1", &digest).unwrap();
    let image = node.pull("untyped").await;
    let id = node.start_container(default_config("pod", &image)).await;
    assert_eq!(node.wait_for_exit(&id).await.code, 3);
    assert_eq!(node.read_log(&id).await, "stdout F hello from a module\n");
}
