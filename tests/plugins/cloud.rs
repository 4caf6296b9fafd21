//! A cloud plugin, with the simulated cloud of the samples.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use registry_client::image_builder::{WasmComponent, wasm_artifact};
use serde_json::{Value, json};

use crate::plugins::{apply, wait_for_event};
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kubectl::{self, Kubectl};
use crate::support::objects::{field, wait_for_field_where};
use crate::support::wait::LIMIT;
use crate::support::{http, repository, wait};

/// A running provider. Its machines are Node objects.
#[derive(Debug)]
struct SimulatedCloud {
    process: Child,
    url: String,
}

impl SimulatedCloud {
    fn start(cluster: &Cluster) -> Self {
        let (kubectl, kubeconfig) = (kubectl::program(), cluster.kubeconfig());
        let boot = format!(
            "{} --kubeconfig {} create -f - <<END
{{apiVersion: v1, kind: Node, metadata: {{name: $NAME}}, status: {{
  allocatable: {{cpu: \"$CPUS\", memory: $MEMORY, pods: \"110\"}}, conditions: [{{type: Ready, status: \"True\"}}]}}}}
END",
            kubectl.display(),
            kubeconfig.display()
        );
        let program = repository("samples/simulated-cloud/cloud.py");
        let mut command = Command::new("python3");
        command.arg(program).args(["--port", "0", "--boot", &boot]).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let url = line.trim().rsplit(' ').next().unwrap().to_owned();
        Self { process, url }
    }

    /// Reads a path of its API, and returns the response.
    fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.url.trim_start_matches("http://")).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\nauthorization: Bearer sesame\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }
}

impl Drop for SimulatedCloud {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Waits until the output of a command is as wanted.
#[track_caller]
fn wait_for(cluster: &Cluster, kubectl: &Kubectl, command: &[&str], is_wanted: impl Fn(&str) -> bool) -> String {
    let mut output = String::new();
    let found = wait::poll(LIMIT, || {
        output = kubectl.ok(command);
        is_wanted(&output).then(|| output.clone())
    });
    found.unwrap_or_else(|| panic!("{command:?}: {output}\n{}", cluster.logs()))
}

fn spec(artifact: &str, cloud: &SimulatedCloud) -> Value {
    json!({
        "artifact": artifact,
        "settings": {"url": cloud.url},
        "secretSettings": {"token": {"namespace": "kube-system", "name": "cloud", "key": "token"}},
        "outgoingHosts": [cloud.url.trim_start_matches("http://")],
        "timeoutMilliseconds": 10_000,
        "cloud": {"idleSeconds": 1},
    })
}

/// Pods of which each machine has room for one.
const BATCH: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: batch}
spec:
  replicas: 3
  selector: {matchLabels: {app: batch}}
  template:
    metadata: {labels: {app: batch}}
    spec:
      nodeSelector: {node.kubernetes.io/instance-type: small}
      containers: [{name: main, image: none, resources: {requests: {cpu: 1500m}}}]
";

#[test]
fn a_cloud_plugin_adds_machines_for_waiting_pods_and_makes_load_balancers() {
    check_provider(None);
}

/// The standard libraries of Rust and Go are slow to compile.
mod extended {
    use super::check_provider;
    use crate::plugins::toolchains::make;
    use crate::wasm::templates::Author;

    fn sample(language: &str) -> Vec<u8> {
        std::fs::read(make(&Author::with_all_toolchains(), language, "cloud")).unwrap()
    }

    #[test]
    fn a_cloud_plugin_with_routes_takes_over_from_one_without() {
        check_provider(Some(&sample("rust")));
    }

    #[test]
    fn a_cloud_plugin_in_go_takes_over_from_one_in_rust() {
        check_provider(Some(&sample("go")));
    }
}

/// Checks the committed plugin, which has no routes. A successor with routes replaces it halfway through.
fn check_provider(successor: Option<&[u8]>) {
    let images = Images::serve();
    let cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let cloud = SimulatedCloud::start(&cluster);
    let mut spec = spec(&images.guest("plugin-cloud"), &cloud);
    assert_eq!(apply(&kubectl, "provider", &spec), "False the Secret kube-system/cloud is missing");
    kubectl.ok(&["create", "secret", "generic", "cloud", "-n", "kube-system", "--from-literal=token=wrong"]);
    wait_for_event(&kubectl, "provider Failed the cloud provider returned an error for ");
    kubectl.ok(&["patch", "secret", "cloud", "-n", "kube-system", "-p", r#"{"stringData": {"token": "sesame"}}"#]);

    kubectl.create(BATCH);
    let nodes = ["get", "pods", "-l", "app=batch", "-o", "jsonpath={.items[*].spec.nodeName}"];
    let placed = wait_for(&cluster, &kubectl, &nodes, |nodes| nodes.matches("small-").count() == 3);
    let node = placed.split(' ').next().unwrap();
    let described = kubectl.ok(&["get", "node", node, "-o", "jsonpath={.spec.providerID} {.metadata.labels}"]);
    assert!(described.starts_with(&format!("sim://{node} ")), "{described}");
    assert!(described.contains("\"topology.kubernetes.io/region\":\"north\""), "{described}");
    assert!(described.contains("\"topology.kubernetes.io/zone\":\"north-"), "{described}");

    let web = images.guest("http-cases");
    // The machines of the cloud run no pods.
    let on_real_node = r#"--overrides={"spec": {"nodeName": "node"}}"#;
    kubectl.ok(&["run", "web", "--image", &web, "--port=8080", "--labels=app=web", on_real_node]);
    kubectl.ok(&["expose", "pod", "web", "--type=LoadBalancer", "--port=8080"]);
    let address = wait_for_field_where(&cluster, &kubectl, "service/web", ".status.loadBalancer.ingress[0].ip", |ip| {
        ip.starts_with("127.64.0.")
    });
    let answered = wait::poll(LIMIT, || http::try_get(&address, 8080, "/").ok().filter(|text| text.contains("200 OK")));
    assert!(answered.is_some(), "{}", cluster.logs());

    if let Some(successor) = successor {
        let artifact = wasm_artifact(&images.blobs, successor, Some(WasmComponent::default())).unwrap();
        spec["artifact"] = images.publish("successor", &artifact).into();
        assert_eq!(apply(&kubectl, "provider", &spec), "True ");
        let route = format!("\"node\": [\"{}\"", field(&kubectl, "node/node", ".spec.podCIDR"));
        let routed = wait::poll(LIMIT, || cloud.get("/routes").contains(&route).then_some(()));
        assert!(routed.is_some(), "{}", cloud.get("/routes"));
    }

    kubectl.ok(&["delete", "service", "web"]);
    assert!(http::try_get(&address, 8080, "/").is_err(), "the load balancer is still there");

    // Machines without pods go, and those that the provider has lost.
    kubectl.ok(&["delete", "deployment", "batch"]);
    kubectl.create("{apiVersion: v1, kind: Node, metadata: {name: lost}, spec: {providerID: 'sim://lost'}}");
    wait_for_event(&kubectl, "Deleting node lost because it no longer exists in the cloud provider");
    // No kubelet ends them. Their ReplicaSet would replace them.
    wait_for(&cluster, &kubectl, &["get", "replicasets", "-o", "name"], str::is_empty);
    kubectl.ok(&["delete", "pods", "-l", "app=batch", "--force", "--grace-period=0"]);
    wait_for(&cluster, &kubectl, &["get", "nodes", "-o", "name"], |nodes| nodes == "node/node\n");
    assert_eq!(field(&kubectl, "plugin/provider", ".status.world"), "bireme:cloud");
}
