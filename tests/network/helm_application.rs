//! A chart on two nodes, as people install it: names of Services, an Ingress and network policies work together.

use std::process::Command;

use crate::support::objects::TIMEOUT;
use crate::support::testbed::Testbed;
use crate::support::wait::LIMIT;
use crate::support::{http, repository, tool, wait};

/// The servers run on different nodes. `wget` of the test's busybox is linked with a C library that cannot resolve names,
/// so its `nslookup` and `nc` replace it.
const VALUES: &str = r"
webNodes: {kubernetes.io/hostname: node1}
stockNodes: {kubernetes.io/hostname: node0}
ask: >-
  printf 'GET /cgi-bin/index HTTP/1.0\r\n\r\n'
  | nc -w 2 $(nslookup stock | sed -n 's/^Address. //p') 80 | grep apples
";
/// Address of the first node.
const NODE: &str = "10.0.0.1";

#[test]
fn a_chart_with_an_ingress_and_closed_pods_works_on_two_nodes() {
    let testbed = Testbed::with_nodes(2);
    let image = testbed.import_busybox();
    let member = &testbed.control_plane.members[0];
    let home = tempfile::tempdir().unwrap();
    let values = home.path().join("values.yaml");
    std::fs::write(&values, format!("image: {image}\n{VALUES}")).unwrap();
    let installed = Command::new(tool("helm-4.3/helm"))
        .args(["install", "shop", "--wait", TIMEOUT, "--values"])
        .arg(&values)
        .arg(repository("samples/shop"))
        .env("KUBECONFIG", member.kubeconfig())
        .env("HOME", home.path())
        .output()
        .unwrap();
    let kubectl = member.kubectl();
    assert!(installed.status.success(), "{installed:?}\n{}", kubectl.ok(&["get", "pods,events", "-o", "wide"]));

    // The second node runs the web server, which finds its stock on the first by name.
    let ask =
        || http::try_get_host(NODE, 80, "shop.example", "/cgi-bin/index").unwrap_or_else(|error| error.to_string());
    let answered = |text: &str| wait::poll(LIMIT, || ask().contains(text).then_some(())).is_some();
    assert!(answered("twelve apples"), "{}\n{}", ask(), kubectl.ok(&["get", "ingresses,endpoints"]));
    kubectl.ok(&["delete", "networkpolicy", "stock"]);
    assert!(answered("unknown"), "the pod is not closed: {}", ask());
}
