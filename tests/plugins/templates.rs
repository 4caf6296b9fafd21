//! The manifests of new projects leave a cluster working.

use super::wait_for_output;
use crate::support::control_plane::ControlPlane;
use crate::support::images::Images;
use crate::support::wasm_tool::WasmTool;
use crate::workloads::scheduling::add_node;

/// Creates a project in each language. Returns their manifest and the printed steps, which must not depend on the language.
fn template(world: &str) -> (String, String) {
    let create = |language: &str| {
        let folder = tempfile::tempdir().unwrap();
        let project = folder.path().join(world);
        let printed =
            WasmTool::new().plugin(&["new", "--language", language, "--world", world, project.to_str().unwrap()]);
        let steps = printed.split_once("kubectl apply -f plugin.yaml\n").unwrap().1.to_owned();
        (std::fs::read_to_string(project.join("plugin.yaml")).unwrap(), steps)
    };
    let rust = create("rust");
    for language in
        ["c", "go", "javascript", "python"].into_iter().filter(|language| (*language, world) != ("c", "cloud"))
    {
        assert_eq!(create(language), rust, "{language}");
    }
    rust
}

#[test]
fn every_template_is_safe_to_install_as_printed() {
    let images = Images::serve();
    let control_plane = ControlPlane::single();
    let kubectl = control_plane.members[0].kubectl();
    add_node(&kubectl, "a", "8");
    let install = |manifest: &str, world: &str, artifact: &str, condition: &str| {
        let manifest = manifest.replace(&format!("127.0.0.1:5000/{world}:v1"), artifact);
        // A busy machine can exceed the default timeout.
        let manifest = manifest.replace("  admission:\n", "  timeoutMilliseconds: 30000\n  admission:\n");
        kubectl.run_with(&["apply", "-n", "kube-system", "-f", "-"], &manifest).ok();
        wait_for_output(
            &kubectl,
            &["get", "plugin", world, "-o", "jsonpath={.status.conditions[0].status}"],
            condition,
        );
    };
    let check_cluster = |namespace: &str| {
        kubectl.ok(&["create", "namespace", namespace]);
        kubectl.ok(&["create", "configmap", "unlabelled", "-n", namespace]);
        wait_for_output(&kubectl, &["get", "configmaps", "-n", namespace], "kube-root-ca.crt");
        kubectl.ok(&["create", "deployment", "web", "--image=none", "-n", namespace]);
        wait_for_output(
            &kubectl,
            &["get", "pods", "-n", namespace, "-o", "jsonpath=on {.items[*].spec.nodeName}"],
            "on a",
        );
    };
    let templates = ["admission", "cloud", "controller", "scheduler"].map(|world| (world, template(world)));

    // The user has forgotten to push them.
    for (world, (manifest, _)) in &templates {
        install(manifest, world, &format!("{}/absent:1", images.address()), "False");
    }
    check_cluster("before");

    for (world, (manifest, _)) in &templates {
        // The cloud plugin waits for its Secret.
        install(
            manifest,
            world,
            &images.guest(&format!("plugin-{world}")),
            if *world == "cloud" { "False" } else { "True" },
        );
    }
    check_cluster("after");

    let steps =
        templates.iter().flat_map(|(_, (_, steps))| steps.lines()).filter_map(|line| line.strip_prefix("  kubectl "));
    for step in steps {
        let (command, comment) = step.split_once('#').unwrap_or((step, ""));
        let output = kubectl.run(&command.replace("NODE", "a").split_whitespace().collect::<Vec<_>>());
        let is_as_printed = if comment.is_empty() { output.code == Some(0) } else { output.stderr.contains("denied") };
        assert!(is_as_printed, "{step}: {output}");
    }
    wait_for_output(&kubectl, &["get", "networkpolicies", "-n", "try-controller"], "isolated");
    // A namespace that has opted in gets the ConfigMap that its pods need, too.
    kubectl.create("{apiVersion: v1, kind: Namespace, metadata: {name: reviewed, labels: {admission: enabled}}}");
    wait_for_output(&kubectl, &["get", "configmaps", "-n", "reviewed"], "kube-root-ca.crt");
}
