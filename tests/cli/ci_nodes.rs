//! `bireme ci --nodes` beside Docker's firewall, with a server outside the machine that knows no route to pods.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use nix::sched::{CloneFlags, unshare};

use crate::support::images::{BUSYBOX, write_busybox};
use crate::support::{BIREME, kubectl};

/// The rules of Docker that concern forwarded packets of others.
const DOCKER_RULES: &str = "*filter
:FORWARD DROP [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A DOCKER-USER -j RETURN
COMMIT
";
const MANIFEST: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: busybox:test
        command: [/bin/sh, -c, 'mkdir /www; echo $NODE > /www/index.html; exec httpd -f -p 8080 -h /www']
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}
";
/// Every pod asks every pod, and the server outside.
const SCRIPT: &str = "
set -e
$KUBECTL get nodes --no-headers | grep -c ' Ready '
addresses=$($KUBECTL get pods -o jsonpath='{.items[*].status.podIP}')
for pod in $($KUBECTL get pods -o name); do
  for address in $addresses 203.0.113.1; do
    $KUBECTL exec $pod -- /bin/sh -c \"timeout 170 wget -q -O - http://$address:8080/\"
  done
done
";
/// Address of the server outside.
const OUTSIDE: &str = "203.0.113.1";

/// A web server in a network namespace of its own.
struct Outside(Child);

impl Outside {
    fn start(folder: &str) -> Self {
        let script = format!(
            "until ip link set eth0 up; do sleep 0.05; done 2>&-; ip addr add {OUTSIDE}/24 dev eth0; \
             exec {BUSYBOX} httpd -f -p 8080 -h {folder}"
        );
        let server = Self(Command::new("unshare").args(["--net", "sh", "-c", &script]).spawn().unwrap());
        let id = server.0.id();
        let connect = format!(
            "until [ $(readlink /proc/{id}/ns/net) != $(readlink /proc/self/ns/net) ]; do sleep 0.05; done
             ip link set lo up
             ip link add outside type veth peer name eth0 netns {id}
             ip link set outside up
             ip addr add 203.0.113.2/24 dev outside"
        );
        assert!(Command::new("sh").args(["-ec", &connect]).status().unwrap().success());
        server
    }
}

impl Drop for Outside {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

fn load_rules(text: &str) {
    let mut program = Command::new("iptables-nft-restore").stdin(Stdio::piped()).spawn().unwrap();
    program.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    assert!(program.wait().unwrap().success());
}

#[test]
fn pods_of_several_nodes_reach_each_other_and_the_world_beside_docker() {
    unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace needs root");
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    std::fs::write(path("index.html"), "outside\n").unwrap();
    std::fs::write(path("web.yaml"), MANIFEST).unwrap();
    write_busybox(&folder.path().join("busybox.tar"), "busybox:test");
    let _server = Outside::start(folder.path().to_str().unwrap());
    load_rules(DOCKER_RULES);

    let mut command = Command::new(BIREME);
    command.args(["ci", "--nodes", "3", "--image", "busybox.tar", "--manifests", "web.yaml", "--report", "report"]);
    command.args(["--", "sh", "-c", SCRIPT]).current_dir(folder.path()).env("KUBECTL", kubectl::program());
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    let host = nix::unistd::gethostname().unwrap().to_string_lossy().to_lowercase();
    for name in [host.clone(), format!("{host}-2"), format!("{host}-3"), "outside".to_owned(), "3".to_owned()] {
        let count = if name == "3" { 1 } else { 3 };
        assert_eq!(text.lines().filter(|line| *line == name).count(), count, "{name} in {text}");
    }

    let left = Command::new("iptables-nft").args(["-S", "FORWARD"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&left.stdout), "-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n");
    let links = Command::new("ip").args(["-brief", "link"]).output().unwrap();
    let links = String::from_utf8_lossy(&links.stdout).into_owned();
    assert!(!links.contains("-node"), "{links}");
}
