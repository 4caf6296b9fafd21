//! Imports of a component that other artifacts satisfy.

use registry_client::image_builder::wasm_artifact;

use crate::support::objects::{self, wait_for_field};
use crate::support::wasm_tool::WasmTool;
use crate::wasm::grants::fixture;

/// A command that succeeds if its import does.
const APPLICATION: &str = r#"(component
    (import "example:policy/check@1.0.0" (instance $check (export "run" (func (result (result))))))
    (export "wasi:cli/run@0.2.0" (instance $check)))"#;

/// Returns a library for [`APPLICATION`].
fn policy(allows: bool) -> Vec<u8> {
    let result = u8::from(!allows);
    let text = format!(
        r#"(component
        (core module $m (func (export "run") (result i32) i32.const {result}))
        (core instance $i (instantiate $m))
        (func $run (result (result)) (canon lift (core func $i "run")))
        (instance $check (export "run" (func $run)))
        (export "example:policy/check@1.0.1" (instance $check)))"#
    );
    wat::parse_str(text).unwrap()
}

#[test]
fn image_volumes_satisfy_the_imports_of_a_container() {
    let (fixture, kubectl) = fixture("composed");
    let images = &fixture.images;
    let publish = |name: &str, bytes: &[u8]| images.publish(name, &wasm_artifact(&images.blobs, bytes, None).unwrap());
    let application = publish("application", &wat::parse_str(APPLICATION).unwrap());
    let create = |name: &str, imports: &str, image: &str| {
        let container = format!("{{name: app, image: '{application}'}}");
        let volumes = format!("volumes: [{{name: policy, image: {{reference: '{image}'}}}}]");
        let pod = objects::pod(name, &[&container], &["restartPolicy: Never", &volumes]);
        let annotations = format!("metadata: {{annotations: {{wasm.bireme.dev/imports.app: {imports}}}, ");
        kubectl.create(&pod.replacen("metadata: {", &annotations, 1));
    };
    let wait = |pod: &str, path: &str, value: &str| {
        wait_for_field(&fixture.cluster, &kubectl, &format!("pod/{pod}"), &format!(".status.{path}"), value);
    };

    let allowing = publish("allowing", &policy(true));
    create("allowed", "policy", &allowing);
    create("denied", "policy", &publish("denying", &policy(false)));
    create("mistyped", "polcy", &allowing);

    wait("allowed", "containerStatuses[0].state.terminated.exitCode", "0");
    wait("denied", "containerStatuses[0].state.terminated.exitCode", "1");
    let message =
        r#"annotation wasm.bireme.dev/imports.app: the pod has no image volume "polcy": add it to spec.volumes"#;
    wait("mistyped", "containerStatuses[0].state.waiting.message", message);
}

#[test]
fn run_composes_local_files() {
    let tool = WasmTool::new();
    let write = |name: &str, bytes: Vec<u8>| {
        let path = tool.folder.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let application = write("application.wasm", wat::parse_str(APPLICATION).unwrap());

    tool.ok(&["run", "--import", &write("allowing.wasm", policy(true)), &application]);
    let denied = tool.fails(&["run", "--import", &write("denying.wasm", policy(false)), &application]);
    assert_eq!(denied, (Some(1), String::new()));
    let (_, output) = tool.fails(&["run", "--import", &application, &application]);
    assert!(output.contains("application.wasm exports nothing that a component before it imports"), "{output}");
}
