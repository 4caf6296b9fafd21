//! Ingresses and DNS keep answering while Bireme restarts, crashes, is upgraded or has no quorum.

mod lookups;
mod site;
mod traffic;
mod web;

use std::fs;
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rcgen::{CertifiedKey, KeyPair};
use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::control_plane::Member;
use crate::support::kernel::Process;
use crate::support::kubectl::Kubectl;
use crate::support::netns::Netns;
use crate::support::objects::{field, service};
use crate::support::testbed::Testbed;
use crate::support::wait::{self, LIMIT, until_ok};
use crate::support::{BIREME, http};
use lookups::Lookup;
use site::{PAGE, PLAIN_HOST};
use traffic::{Traffic, connect};
use web::{Endpoint, WebSocket};

/// Names of the processes.
const PROXY: &str = "bireme-ingress";
const DNS: &str = "bireme-dns";
const NODE: &str = "node0";

/// A machine with the site, and the clients that use it.
struct Stage {
    traffic: Traffic,
    testbed: Testbed,
    endpoint: Endpoint,
    /// The site's first certificate, and its next one.
    certificates: [CertifiedKey<KeyPair>; 2],
    image: &'static str,
    /// Number of changes that the node was given.
    changes: usize,
    /// Holds other builds.
    folder: tempfile::TempDir,
}

impl Stage {
    fn new(testbed: Testbed) -> Self {
        let certificates = [site::certificate(), site::certificate()];
        let trusted = certificates.iter().map(|certificate| certificate.cert.der().clone()).collect();
        let endpoint = Endpoint { address: testbed.address(0).parse().unwrap(), trusted };
        let (image, folder) = (testbed.import_busybox(), tempfile::tempdir().unwrap());
        Self { traffic: Traffic::default(), testbed, endpoint, certificates, image, changes: 0, folder }
    }

    fn member(&mut self) -> &mut Member {
        &mut self.testbed.control_plane.members[0]
    }

    fn kubectl(&self) -> Kubectl {
        self.testbed.control_plane.members[0].kubectl()
    }

    /// Creates the site, and waits until it is served.
    fn deploy(&mut self) {
        self.kubectl().create(&site::secret(&self.certificates[0]));
        self.kubectl().create(&site::manifest(self.image));
        until_ok(|| self.endpoint.get_secure());
        until_ok(|| WebSocket::open(self.endpoint.address));
        self.wait_for_agent();
    }

    /// Starts visitors on another machine, and DNS clients in a pod.
    fn send_traffic(&mut self) {
        let (lookup, pod) = (self.lookup("site"), self.pod());
        self.endpoint.send(&mut self.traffic);
        pod.enter(|| lookup.send(&mut self.traffic));
        self.check("at first");
    }

    #[track_caller]
    fn check(&mut self, when: &str) {
        self.traffic.check().unwrap_or_else(|error| panic!("{when}: {error:#}"));
    }

    fn stop_traffic(&mut self) {
        std::mem::take(&mut self.traffic).finish().unwrap();
    }

    fn pod(&self) -> Netns {
        Netns::of_pod(&self.kubectl(), "site")
    }

    fn lookup(&self, service: &str) -> Lookup {
        let address = |service: &str, namespace: &str| {
            let field = || self.kubectl().api().field(&format!("service/{service}"), ".spec.clusterIP", namespace);
            until_ok(field).parse().unwrap()
        };
        let (server, expected) = (address("kube-dns", "kube-system"), address(service, "default"));
        Lookup { server, service: service.to_owned(), expected }
    }

    /// Waits until the current agent has configured the proxy and DNS, which a new Service and its Ingress show.
    fn wait_for_agent(&mut self) {
        self.changes += 1;
        let name = format!("change-{}", self.changes);
        self.kubectl().create(&service(&name, "selector: {app: site}, ports: [{port: 8080}]"));
        self.kubectl().create(&ingress(&name));

        until_ok(|| web::get(&mut connect(self.endpoint.address, 80)?, &name));
        let lookup = self.lookup(&name);
        self.pod().enter(|| until_ok(|| lookup.over_tcp()));
    }

    /// Starts the stopped member. Requests must be answered before and after.
    #[track_caller]
    fn resume(&mut self, cause: &str) {
        self.check(&format!("while Bireme is down for {cause}"));
        self.member().start(&[]);
        self.wait_for_agent();
        self.check(&format!("after {cause}"));
    }

    /// Restarts the member with a copy of the binary, which counts as another build.
    fn upgrade(&mut self) {
        let build = self.folder.path().join("bireme");
        // Another process copies it: a test that forks meanwhile would hold the copy open for writing.
        assert!(Command::new("cp").arg(BIREME).arg(&build).status().unwrap().success());
        self.member().stop();
        self.member().release = build;
        self.resume("an upgrade");
    }

    fn processes(&self, name: &str) -> Vec<Process> {
        self.testbed.netns(0).processes(name)
    }

    /// Waits until exactly one process has a name, and returns it.
    #[track_caller]
    fn only(&self, name: &str) -> Process {
        until_ok(|| <[Process; 1]>::try_from(self.processes(name)))[0]
    }

    /// Waits until a process with a name has exited.
    #[track_caller]
    fn wait_for_exit(&self, name: &str, process: Process) {
        wait_until(&format!("{name} {} exits", process.0), || !self.processes(name).contains(&process));
    }
}

impl Drop for Stage {
    #[allow(clippy::print_stderr, reason = "logs of a cluster whose test failed")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.testbed.control_plane.logs());
        }
    }
}

#[track_caller]
fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    assert!(wait::poll(LIMIT, || condition().then_some(())).is_some(), "not within {LIMIT:?}: {description}");
}

fn signal(process: Process, signal: Signal) {
    kill(Pid::from_raw(process.0), signal).unwrap();
}

/// An Ingress whose host and Service have its name.
fn ingress(name: &str) -> String {
    let path =
        json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": 8080}}}});
    let spec = json!({"rules": [{"host": name, "http": {"paths": [path]}}]});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name}, "spec": spec})
        .to_string()
}

#[test]
fn no_request_fails_during_restarts_renewals_upgrades_and_the_loss_of_quorum() {
    let mut stage = Stage::new(Testbed::configured(""));
    stage.deploy();
    stage.send_traffic();
    let first = [PROXY, DNS].map(|name| stage.only(name));

    stage.member().stop();
    stage.resume("a restart");

    signal(stage.member().agent(), Signal::SIGKILL);
    stage.member().wait_for_exit();
    stage.resume("a crash of the agent");

    renew_certificates(&mut stage);
    assert_eq!([PROXY, DNS].map(|name| stage.only(name)), first, "the processes were replaced without need");

    stage.member().stop();
    let resolvers = stage.folder.path().join("resolv.conf");
    fs::write(&resolvers, "nameserver 127.0.0.2\n").unwrap();
    let settings = format!("ingress: {{drainTimeoutSeconds: 900}}\nnode: {{resolvConf: {}}}\n", resolvers.display());
    stage.member().configure(&settings);
    stage.resume("a change of settings");

    let old = [PROXY, DNS].map(|name| (name, stage.processes(name)));
    stage.upgrade();
    for (name, old) in &old {
        wait_until(&format!("{name} is replaced"), || {
            stage.processes(name).iter().any(|process| !old.contains(process))
        });
    }
    stage.check("after the processes were replaced");

    restart_without_quorum(&mut stage);

    assert!(stage.processes(PROXY).contains(&first[0]), "the WebSocket's proxy is gone");
    stage.stop_traffic();
    for (name, old) in old {
        old.into_iter().for_each(|process| stage.wait_for_exit(name, process));
    }
    crash_proxy_and_dns(&mut stage);
}

/// Renews the certificates of the cluster, and then that of the site.
fn renew_certificates(stage: &mut Stage) {
    let member = stage.member();
    signal(member.agent().parent().unwrap(), Signal::SIGUSR1);
    wait_until("the node starts again", || member.output().matches("starting the node").count() == 2);
    until_ok(|| stage.kubectl().api().field("pod/site", ".metadata.name", "default"));
    stage.wait_for_agent();
    stage.check("after a renewal of the cluster's certificates");

    let renewed = &stage.certificates[1];
    let secret = serde_yaml_ng::from_str(&site::secret(renewed)).unwrap();
    stage.kubectl().api().patch("secret/site", &secret, "default").unwrap();
    wait_until("the new certificate is served", || stage.endpoint.get_secure().unwrap() == *renewed.cert.der());
    stage.check("after a renewal of the site's certificate");
}

/// Adds a second member, and restarts the first one while the second is down.
fn restart_without_quorum(stage: &mut Stage) {
    let (machine, launcher) = stage.testbed.add_machine();
    let address = format!("{}:6443", stage.testbed.address(machine));
    let control_plane = &mut stage.testbed.control_plane;
    control_plane.join(Member::launched_by(&launcher.each_ref().map(String::as_str), address));
    control_plane.wait_for_members(|members| members.len() == 2 && members.iter().all(|it| it["role"] != "learner"));

    control_plane.members[1].crash();
    let kubectl = stage.kubectl();
    assert!(kubectl.ok(&["get", "--raw", "/metrics"]).contains("\netcd_server_has_leader 0\n"));
    assert!(kubectl.run(&["get", "--raw", "/readyz"]).expect_failure(1).contains("etcd-readiness failed"));
    let member = stage.member();
    member.stop();
    member.spawn(&[]);
    wait_until("the member waits for the other one", || member.output().contains("waiting for a majority"));
    stage.check("after a restart without quorum");

    stage.testbed.control_plane.members[1].start(&[]);
    stage.member().wait_until_ready();
    stage.wait_for_agent();
    stage.check("after the return of the quorum");
}

/// Kills both processes. A connection and a query that arrive before their replacements do are answered.
fn crash_proxy_and_dns(stage: &mut Stage) {
    let (lookup, pod) = (stage.lookup("site"), stage.pod());
    let processes = [PROXY, DNS].map(|name| (name, stage.only(name)));
    let agent = stage.member().agent().stop();
    for (name, process) in processes {
        signal(process, Signal::SIGKILL);
        stage.wait_for_exit(name, process);
    }
    let mut visitor = connect(stage.endpoint.address, 80).unwrap();
    let query = pod.enter(|| lookup.send_datagram()).unwrap();

    drop(agent);
    web::get(&mut visitor, PLAIN_HOST).unwrap();
    lookup.receive(&query).unwrap();
    stage.send_traffic();
    stage.stop_traffic();
}

#[test]
fn the_proxy_runs_only_while_it_is_needed_and_keeps_its_features_after_restarts() {
    let mut stage = Stage::new(Testbed::configured("ingress: {drainTimeoutSeconds: 1}\n"));
    stage.only(DNS);
    assert_eq!(stage.processes(PROXY), [], "a cluster without Ingresses has a proxy");
    stage.deploy();
    create_idle_deployment(&mut stage);

    stage.member().stop();
    stage.resume("a restart");
    let response = http::get_host(&stage.testbed.address(0), 80, "idle", "/");
    assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with(PAGE), "the request was not held: {response}");
    wait_for_metrics(&stage, "idle");

    let (old, mut socket) = (stage.only(PROXY), WebSocket::open(stage.endpoint.address).unwrap());
    socket.echo().unwrap();
    stage.upgrade();
    stage.wait_for_exit(PROXY, old);
    assert!(socket.echo().is_err(), "the WebSocket has outlived its proxy");
    stage.endpoint.get_secure().unwrap();
    wait_for_metrics(&stage, "site");

    let proxy = stage.only(PROXY);
    stage.kubectl().ok(&["delete", "ingresses", "--all"]);
    stage.wait_for_exit(PROXY, proxy);
    stage.wait_for_agent();

    let member = stage.member();
    member.stop();
    let down = member.bireme(&["down", "--data-dir", member.data().to_str().unwrap()]);
    assert!(down.status.success(), "{down:?}");
    assert_eq!([PROXY, DNS].map(|name| stage.processes(name)), [[], []], "bireme down has left processes");

    let machine = stage.testbed.netns(0);
    machine.enter(|| {
        let cluster = Cluster::ephemeral();
        cluster.kubectl().create(&ingress("absent"));
        wait_until("both processes run", || [PROXY, DNS].iter().all(|name| !machine.processes(name).is_empty()));
    });
    assert_eq!([PROXY, DNS].map(|name| stage.processes(name)), [[], []], "an ephemeral cluster has left processes");
}

#[test]
fn a_connection_to_the_former_port_gets_its_last_response() {
    let mut stage = Stage::new(Testbed::configured(""));
    stage.deploy();
    let address = stage.endpoint.address;
    // A Secret that cannot exist must not hold up the first configuration of the next agent.
    stage.kubectl().ok(&["annotate", "ingress/change-1", "nginx.ingress.kubernetes.io/auth-type=basic"]);
    stage.kubectl().ok(&["annotate", "ingress/change-1", "nginx.ingress.kubernetes.io/auth-secret=No,such=name"]);
    let old = stage.only(PROXY);

    stage.member().stop();
    let mut connection = connect(address, 80).unwrap();
    web::get(&mut connection, PLAIN_HOST).unwrap();
    stage.member().configure("ingress: {httpPort: 81}\n");
    stage.member().start(&[]);
    until_ok(|| web::get(&mut connect(address, 81)?, PLAIN_HOST));
    wait_until("the former port closes", || connect(address, 80).is_err());

    assert!(!web::get(&mut connection, PLAIN_HOST).unwrap(), "the connection stays open");
    drop(connection);
    stage.wait_for_exit(PROXY, old);
}

/// Creates a Deployment without pods that the first request for the host `idle` starts.
fn create_idle_deployment(stage: &mut Stage) {
    let kubectl = stage.kubectl();
    let spec: serde_json::Value = serde_json::from_str(&field(&kubectl, "pod/site", ".spec.containers[0]")).unwrap();
    let container = json!({"name": "main", "image": stage.image, "command": spec["command"],
        "readinessProbe": spec["readinessProbe"]});
    let labels = json!({"app": "idle"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "idle", "annotations": {"bireme.dev/scale-from-zero": "1h"}},
        "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}});
    kubectl.create(&deployment.to_string());
    kubectl.create(&service("idle", "selector: {app: idle}, ports: [{port: 8080}]"));
    kubectl.create(&ingress("idle"));

    let label = ".metadata.labels.bireme\\.dev/scale-from-zero";
    kubectl.wait_for_field("service/idle", label, LIMIT, |value| value == "true").unwrap();
}

/// Waits until the node's metrics count a successful request for an Ingress, and DNS queries.
#[track_caller]
fn wait_for_metrics(stage: &Stage, ingress: &str) {
    until_ok(|| {
        let metrics = stage.kubectl().run(&["get", "--raw", &format!("/api/v1/nodes/{NODE}/proxy/metrics")]).stdout;
        let counts = |parts: &[&str]| {
            metrics.lines().any(|line| parts.iter().all(|part| line.contains(part)) && !line.ends_with(" 0"))
        };
        let has_requests = counts(&["bireme_ingress_requests_total{", &format!("ingress=\"{ingress}\""), "2xx"]);
        (has_requests && counts(&["coredns_dns_requests_total{"])).then_some(()).ok_or_else(|| metrics.clone())
    });
}

mod extended {
    use super::*;
    use crate::support::first_release;

    #[test]
    fn ingresses_and_dns_of_the_previous_release_keep_answering_through_an_upgrade() {
        let mut stage = Stage::new(Testbed::start(1, |mut member, _| {
            member.release = first_release();
            member.with_node(NODE)
        }));
        stage.deploy();
        stage.send_traffic();

        stage.member().stop();
        stage.member().release = BIREME.into();
        stage.resume("an upgrade");

        stage.member().stop();
        stage.resume("the first restart after an upgrade");
        stage.stop_traffic();
    }
}
