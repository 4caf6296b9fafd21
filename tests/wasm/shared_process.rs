//! Pods of a namespace that share one process (`runtimeClassName: wasm-dense`).

use crate::support;
use std::collections::BTreeSet;

use crate::support::cluster::Cluster;
use crate::support::fixture::fixture;
use crate::support::images::Images;
use crate::support::kernel::{self, Process};
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, TIMEOUT, field, wait_for_field, wait_for_field_where};
use crate::support::wait::{self, LIMIT};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Creates a namespace and returns a kubectl for it.
fn kubectl_in(cluster: &Cluster, namespace: &str) -> Kubectl {
    cluster.kubectl().create_namespace(namespace);
    Kubectl { namespace: namespace.to_owned(), ..cluster.kubectl() }
}

/// A dense pod; containers and other fields are YAML.
fn pod(name: &str, containers: &[&str], fields: &[&str]) -> String {
    objects::pod(name, containers, &[&["runtimeClassName: wasm-dense"], fields].concat())
}

/// A container that serves HTTP on port 80.
fn server(image: &str, fields: &str) -> String {
    format!("{{name: app, image: '{image}', ports: [{{containerPort: 80}}]{fields}}}")
}

/// Processes that run the dense pods of a namespace.
fn workers(cluster: &Cluster, namespace: &str) -> Vec<Process> {
    let group = format!("bireme-{}/pods/burstable/shared-0-{namespace}", cluster.instance());
    kernel::processes(&group)
}

const RESTARTS: &str = ".status.containerStatuses[0].restartCount";
const ENDED: &str = ".status.containerStatuses[0].state.terminated";

#[test]
fn pods_of_a_namespace_share_a_process_but_no_address() {
    let fixture = fixture();
    let (cluster, image) = (&fixture.cluster, fixture.images.guest("http-cases"));
    let (kubectl, other) = (kubectl_in(&fixture.cluster, "together"), kubectl_in(&fixture.cluster, "elsewhere"));
    let probe = ", readinessProbe: {httpGet: {path: /ready, port: 80}, timeoutSeconds: 60}";
    for name in ["one", "two"] {
        let labelled = pod(name, &[&server(&image, probe)], &[]).replace("labels: {", "labels: {set: web, ");
        kubectl.create(&labelled);
    }
    other.create(&pod("three", &[&server(&image, "")], &[]));
    let service =
        "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {selector: {set: web}, ports: [{port: 80}]}\n";
    kubectl.create(service);
    kubectl.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);
    other.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);

    let ips = ["one", "two"].map(|name| field(&kubectl, &format!("pod/{name}"), ".status.podIP"));
    assert_ne!(ips[0], ips[1]);
    for ip in &ips {
        assert!(support::http::get(ip, 80, "/direct").contains("\r\n/direct"));
    }
    let addresses = "{.items[*].endpoints[*].addresses[0]}";
    let endpoints = || {
        let addresses = kubectl.ok(&["get", "endpointslices", "-o", &format!("jsonpath={addresses}")]);
        addresses.split(' ').map(str::to_owned).collect::<BTreeSet<_>>()
    };
    wait::poll(LIMIT, || (endpoints() == ips.iter().cloned().collect()).then_some(()))
        .expect("both pods are endpoints");
    let address = field(&kubectl, "service/web", ".spec.clusterIP");
    wait::poll(LIMIT, || std::net::TcpStream::connect((address.as_str(), 80)).ok())
        .expect("the Service accepts connections");
    for turn in 0..20 {
        assert!(support::http::get(&address, 80, &format!("/turn-{turn}")).contains(&format!("\r\n/turn-{turn}")));
    }

    let (first, second) = (workers(cluster, "together"), workers(cluster, "elsewhere"));
    assert_eq!((first.len(), second.len()), (1, 1), "{first:?} {second:?}");
    assert_ne!(first, second);
    let description = kubectl.ok(&["describe", "pod", "one"]);
    for part in [
        "SharedProcess",
        "with the other wasm-dense pods of namespace together",
        "limited to the sum of their CPU limits",
    ] {
        assert!(description.contains(part), "{part:?} not in {description}");
    }
    let condition = ".status.conditions[?(@.type=='bireme.dev/SharedProcess')].message";
    assert!(field(&kubectl, "pod/two", condition).contains("one process"));
    other.ok(&["delete", "pod", "--all", TIMEOUT]);
    wait_for_field(cluster, &kubectl, "pod/one", ".status.containerStatuses[0].ready", "true");
}

#[test]
fn memory_limits_and_traps_of_a_pod_do_not_affect_its_neighbours() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = kubectl_in(&fixture.cluster, "neighbours");
    let once = ["restartPolicy: Never"];
    kubectl.create(&pod("stays", &[&server(&images.guest("http-cases"), "")], &[]));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/stays", TIMEOUT]);
    let limit = "resources: {limits: {memory: 16Mi}}";
    kubectl.create(&pod("hungry", &[&format!("{{name: app, image: '{}', {limit}}}", images.guest("grow"))], &once));
    kubectl.create(&pod("faulty", &[&format!("{{name: app, image: '{}'}}", images.guest("trap"))], &once));
    wait_for_field(cluster, &kubectl, "pod/hungry", &format!("{ENDED}.exitCode"), "7");
    wait_for_field(cluster, &kubectl, "pod/faulty", &format!("{ENDED}.reason"), "WasmTrap");
    let message = field(&kubectl, "pod/faulty", &format!("{ENDED}.message"));
    assert!(message.contains("integer divide by zero") && message.contains("faulty!"), "{message}");
    let container = format!(
        "{{name: app, image: '{}', args: [x, cat=/data/key, exit=3], env: [{{name: GREETING, value: good day}}], \
         volumeMounts: [{{name: data, mountPath: /data}}]}}",
        images.guest("hello-cli")
    );
    kubectl.ok(&["create", "configmap", "data", "--from-literal=key=from a volume"]);
    kubectl.create(&pod(
        "reader",
        &[&container],
        &["restartPolicy: Never", "volumes: [{name: data, configMap: {name: data}}]"],
    ));
    wait_for_field(cluster, &kubectl, "pod/reader", &format!("{ENDED}.exitCode"), "3");
    let logs = kubectl.ok(&["logs", "reader"]);
    assert!(logs.contains("environment: GREETING=good day\n") && logs.contains("file: from a volume\n"), "{logs}");
    assert_eq!(field(&kubectl, "pod/stays", RESTARTS), "0");
    assert_eq!(workers(cluster, "neighbours").len(), 1);
}

#[test]
fn linux_images_and_sockets_are_refused_in_dense_pods() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = kubectl_in(&fixture.cluster, "refused");
    let linux = format!("{{name: app, image: '{}', args: [sleep, '1000']}}", images.busybox());
    kubectl.create(&pod("linux", &[&linux], &[]));
    let sockets = format!("{{name: app, image: '{}'}}", images.guest("hello-cli"));
    let grant = "metadata: {annotations: {wasm.bireme.dev/sockets.app: 'true'}, ";
    kubectl.create(&pod("sockets", &[&sockets], &[]).replace("metadata: {", grant));
    for (name, words) in [("linux", "is a Linux image"), ("sockets", "annotation wasm.bireme.dev/sockets.app")] {
        let waiting = ".status.containerStatuses[0].state.waiting";
        wait_for_field(cluster, &kubectl, &format!("pod/{name}"), &format!("{waiting}.reason"), "CreateContainerError");
        wait_for_field_where(cluster, &kubectl, &format!("pod/{name}"), &format!("{waiting}.message"), |message| {
            message.contains(words)
        });
    }
}

#[test]
fn killing_the_shared_process_restarts_its_pods_and_killing_the_agent_does_not() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let image = images.guest("http-cases");
    kubectl.create(&pod("one", &[&server(&image, "")], &[]));
    kubectl.create(&pod("two", &[&server(&image, "")], &[]));
    kubectl.create(&pod("once", &[&server(&image, "")], &["restartPolicy: Never"]));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);
    let before = workers(&cluster, "default");
    let [worker] = before.as_slice() else { panic!("expected one process: {before:?}") };

    cluster.kill();
    cluster.restart();
    let kubectl = cluster.kubectl();
    for name in ["one", "two", "once"] {
        wait_for_field(&cluster, &kubectl, &format!("pod/{name}"), ".status.containerStatuses[0].ready", "true");
        assert_eq!(field(&kubectl, &format!("pod/{name}"), RESTARTS), "0");
    }
    assert_eq!(workers(&cluster, "default"), before);

    kill(Pid::from_raw(worker.0), Signal::SIGKILL).unwrap();
    for name in ["one", "two"] {
        wait_for_field(&cluster, &kubectl, &format!("pod/{name}"), RESTARTS, "1");
        let last = field(&kubectl, &format!("pod/{name}"), ".status.containerStatuses[0].lastState.terminated");
        assert!(last.contains("137") && last.contains("shared with other pods"), "{last}");
        let ip = field(&kubectl, &format!("pod/{name}"), ".status.podIP");
        kubectl.ok(&["wait", "--for=condition=Ready", &format!("pod/{name}"), TIMEOUT]);
        assert!(support::http::get(&ip, 80, "/again").contains("\r\n/again"));
    }
    wait_for_field(&cluster, &kubectl, "pod/once", ".status.phase", "Failed");
    wait_for_field(&cluster, &kubectl, "pod/once", &format!("{ENDED}.exitCode"), "137");

    kubectl.ok(&["delete", "pod", "--all", TIMEOUT]);
    let group = format!("bireme-{}/pods/burstable/shared-0-default", cluster.instance());
    let gone = wait::poll(LIMIT, || kernel::cgroup_folders(&group).is_empty().then_some(()));
    assert!(gone.is_some(), "{group} is left without pods\n{}", cluster.logs());
}

#[test]
fn the_process_is_limited_to_the_sum_of_the_cpu_limits() {
    let (images, mut cluster) = (Images::serve(), Cluster::start());
    let (kubectl, image) = (cluster.kubectl(), images.guest("http-cases"));
    let resources = |cpu: &str| format!("resources: {{requests: {{cpu: 1m}}, limits: {{cpu: {cpu}}}}}");
    let group = format!("bireme-{}/pods/burstable/shared-0-default", cluster.instance());
    let expect_quota = |cluster: &mut Cluster, micros: &str| {
        cluster.wait_until(&format!("the CPU quota is {micros}"), LIMIT, |_| {
            let quota = kernel::cgroup_value(&group, "cpu.cfs_quota_us", "cpu.max").replace("-1", "max");
            (quota.split_whitespace().next() == Some(micros)).then_some(())
        });
    };

    for (name, cpu) in [("one", "200m"), ("two", "300m")] {
        kubectl.create(&pod(name, &[&server(&image, &format!(", {}", resources(cpu)))], &[]));
    }
    kubectl.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);
    expect_quota(&mut cluster, "50000");

    let resize = format!("spec: {{containers: [{{name: app, {}}}]}}", resources("400m"));
    kubectl.ok(&["patch", "pod/one", "--subresource=resize", "-p", &resize]);
    expect_quota(&mut cluster, "70000");
    wait_for_field(&cluster, &kubectl, "pod/one", ".status.containerStatuses[0].resources.limits.cpu", "400m");

    cluster.stop();
    cluster.restart();
    kubectl.create(&pod("unlimited", &[&server(&image, "")], &[]));
    expect_quota(&mut cluster, "max");
    kubectl.ok(&["delete", "pod", "two", "unlimited", TIMEOUT]);
    expect_quota(&mut cluster, "40000");
    assert_eq!(field(&kubectl, "pod/one", RESTARTS), "0");
}
