//! Names of Services and pods, as pods look them up, and names outside the cluster, which a server of the test knows.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::cluster::Cluster;
use crate::support::images::{BUSYBOX, Images};
use crate::support::kernel;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, TIMEOUT, field, service};
use crate::support::wait::{self, LIMIT};
use dns::Name;
use dns::message::{DnsAnswer, Query, Question, Record, RecordType, Reply, ResponseCode};

/// The server outside the cluster. Only this machine can reach it, so the node must ask it for its pods.
const UPSTREAM: &str = "127.77.0.53";
/// A name that the server knows, and its address.
const OUTSIDE: (&str, [u8; 4]) = ("www.example.test.", [192, 0, 2, 77]);

/// Answers queries until the process ends.
fn serve_names() {
    let socket = UdpSocket::bind((UPSTREAM, 53)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        loop {
            let (length, client) = socket.recv_from(&mut buffer).unwrap();
            let Ok(query) = Query::parse(&buffer[..length]) else { continue };
            let (name, record_type) = (query.question.name.clone(), RecordType::A);
            let answer = if name.to_string() != OUTSIDE.0 {
                DnsAnswer::empty(ResponseCode::NO_SUCH_NAME)
            } else if query.question.record_type == record_type {
                let answers = vec![Record { name, record_type, ttl: 60, data: OUTSIDE.1.into() }];
                DnsAnswer { answers, ..DnsAnswer::empty(ResponseCode::NO_ERROR) }
            } else {
                DnsAnswer::empty(ResponseCode::NO_ERROR)
            };
            socket.send_to(&query.respond(&answer, 0, None), client).unwrap();
        }
    });
}

/// Manifest of Services of several kinds, of two Wasm servers, and of a Linux client.
fn shop(images: &Images) -> String {
    let (http, busybox) = (images.guest("http-cases"), images.busybox());
    let wasm = |name: &str, fields: &[&str]| {
        let container = format!(
            "{{name: app, image: '{http}', ports: [{{containerPort: 80}}], \
             readinessProbe: {{httpGet: {{path: /ready, port: 80}}, timeoutSeconds: 60}}}}"
        );
        let pod = objects::pod(name, &[&container], fields);
        pod.replace("labels: {", "annotations: {wasm.bireme.dev/outgoing-hosts.app: '*'}, labels: {set: web, ")
    };
    let client = format!("{{name: main, image: '{busybox}', args: [sh, -c, 'exec sleep 1000']}}");
    let objects = [
        service("web", "selector: {set: web}, ports: [{name: http, port: 8080, targetPort: 80}]"),
        service("set", "clusterIP: None, selector: {set: web}, ports: [{name: http, port: 80}]"),
        service("away", "type: ExternalName, externalName: www.example.test"),
        wasm("one", &["hostname: first", "subdomain: set"]),
        wasm("two", &["runtimeClassName: wasm-dense"]),
        objects::pod("client", &[&client], &[]),
    ];
    objects.join("---\n")
}

/// Commands of a pod, and a part of their output.
fn expectations(server: &str, address: &str, pods: &[String; 2]) -> [(String, String); 10] {
    let search = "search default.svc.cluster.local svc.cluster.local cluster.local example.test\noptions ndots:5\n";
    [
        ("cat /etc/resolv.conf".to_owned(), format!("nameserver {server}\n{search}")),
        (format!("nslookup {address}"), "name = web.default.svc.cluster.local".to_owned()),
        ("nslookup set".to_owned(), pods[0].clone()),
        ("nslookup set".to_owned(), pods[1].clone()),
        ("nslookup first.set.default.svc.cluster.local".to_owned(), pods[0].clone()),
        (
            "nslookup -type=srv _http._tcp.web.default.svc.cluster.local".to_owned(),
            "= 0 100 8080 web.default".to_owned(),
        ),
        ("nslookup -type=srv _http._tcp.set.default.svc.cluster.local".to_owned(), "first.set.default".to_owned()),
        ("nslookup away".to_owned(), "192.0.2.77".to_owned()),
        ("nslookup www.example.test".to_owned(), "192.0.2.77".to_owned()),
        ("nslookup missing.default.svc.cluster.local".to_owned(), "NXDOMAIN".to_owned()),
    ]
}

#[test]
fn linux_and_wasm_containers_find_services_pods_and_outside_names() {
    serve_names();
    let images = Images::serve();
    let cluster = Cluster::configured(|folder| {
        let file = folder.join("resolv.conf");
        std::fs::write(&file, format!("nameserver {UPSTREAM}\nsearch example.test\n")).unwrap();
        format!("node: {{resolvConf: {}}}\n", file.display())
    });
    let kubectl = cluster.kubectl();
    // The tenth address of the range whose first one the API has.
    let api = field(&kubectl, "service/kubernetes", ".spec.clusterIP");
    let server = format!("{}.10", api.strip_suffix(".1").unwrap());
    let dns_ports = "ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}]";
    let dns_service = service("kube-dns", &format!("clusterIP: {server}, {dns_ports}"));
    let system = Kubectl { namespace: "kube-system".to_owned(), ..cluster.kubectl() };
    // `apply` fails if the controller creates the Service between its read and its write.
    objects::wait_for_field(&cluster, &system, "service/kube-dns", ".spec.clusterIP", &server);
    system.run_with(&["apply", "-f", "-"], &dns_service).ok();
    kubectl.run_with(&["apply", "-f", "-"], &shop(&images)).ok();
    kubectl.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);

    let find = |command: &str, expected: &str| {
        let mut last = String::new();
        let found = wait::poll(LIMIT, || {
            last = kubectl.run(&["exec", "client", "--", "sh", "-c", command]).to_string();
            last.contains(expected).then_some(())
        });
        assert!(found.is_some(), "{command}: want {expected}, got {last}\n{}", cluster.logs());
    };
    let address = field(&kubectl, "service/web", ".spec.clusterIP");
    let pods = ["one", "two"].map(|pod| field(&kubectl, &format!("pod/{pod}"), ".status.podIP"));
    find("nslookup web", &address);
    let expectations = expectations(&server, &address, &pods);
    let script: String = expectations.iter().map(|(command, _)| format!("{command}; echo ====\n")).collect();
    // The names of pods follow their EndpointSlices, which follow their readiness.
    let mut mismatch = None;
    wait::poll(LIMIT, || {
        let output = kubectl.ok(&["exec", "client", "--", "sh", "-c", &script]);
        let wrong = output.split("====\n").zip(&expectations).find(|(output, (_, wanted))| !output.contains(wanted));
        mismatch = wrong.map(|(output, (command, wanted))| format!("{command}: want {wanted}, got {output}"));
        mismatch.is_none().then_some(())
    });
    assert_eq!(mismatch, None, "{}", cluster.logs());
    // A worker of its own, and one that pods share.
    for pod in &pods {
        find(&format!("wget -q -O - 'http://{pod}/call?web:8080;body'"), "status 200");
    }

    let stopped = kernel::child(&cluster, "server-role").stop();
    for (name, expected) in [("web.default.svc.cluster.local", address.as_str()), ("www.example.test", "192.0.2.77")] {
        // It gives up after five seconds.
        let look_up = || Command::new(BUSYBOX).args(["nslookup", "-type=a", name, &server]).output().unwrap();
        let found = wait::poll(LIMIT, || String::from_utf8_lossy(&look_up().stdout).contains(expected).then_some(()));
        assert!(found.is_some(), "{:?}", look_up());
    }
    drop(stopped);

    let wrong = ["create", "configmap", "kube-dns", "--from-literal=upstreamNameservers=192.0.2.1"];
    system.ok(&wrong);
    let reported = wait::poll(LIMIT, || {
        system.ok(&["get", "events"]).contains("expected a list such as [\"192.0.2.1\"]").then_some(())
    });
    assert!(reported.is_some(), "no event about the error in the ConfigMap\n{}", cluster.logs());
    let metrics = kubectl.ok(&["get", "--raw", "/api/v1/nodes/node/proxy/metrics"]);
    assert!(metrics.contains("coredns_dns_requests_total{"), "{metrics}");
}

/// The node's DNS process, if it has exactly one.
fn dns_process(cluster: &Cluster) -> Option<kernel::Process> {
    let mut all = kernel::processes(&format!("bireme-{}/daemons", cluster.instance()));
    all.retain(|process| process.command().starts_with("bireme-dns "));
    all.pop().filter(|_| all.is_empty())
}

/// A query for the address of a Service, which is sent once by UDP and once by TCP.
struct PendingQuery {
    question: Question,
    udp: UdpSocket,
    tcp: TcpStream,
}

impl PendingQuery {
    const ID: u16 = 7;

    fn send(server: &str, service: &str) -> Self {
        let name = Name::parse(&format!("{service}.default.svc.cluster.local")).unwrap();
        let message =
            [&Self::ID.to_be_bytes()[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0], name.as_bytes(), &[0, 1, 0, 1]].concat();
        let (udp, mut tcp) = (UdpSocket::bind("0.0.0.0:0").unwrap(), TcpStream::connect((server, 53)).unwrap());
        udp.send_to(&message, (server, 53)).unwrap();
        tcp.write_all(&[&u16::try_from(message.len()).unwrap().to_be_bytes(), &*message].concat()).unwrap();
        udp.set_read_timeout(Some(LIMIT)).and(tcp.set_read_timeout(Some(LIMIT))).unwrap();
        Self { question: Query::parse(&message).unwrap().question, udp, tcp }
    }

    /// Whether both responses have an address.
    fn finds_address(mut self) -> bool {
        let (mut datagram, mut length) = (vec![0; 512], [0; 2]);
        let received = self.udp.recv(&mut datagram).unwrap();
        datagram.truncate(received);
        self.tcp.read_exact(&mut length).unwrap();
        let mut streamed = vec![0; u16::from_be_bytes(length).into()];
        self.tcp.read_exact(&mut streamed).unwrap();

        let parsed = [datagram, streamed].map(|response| Reply::parse(&response, Self::ID, &self.question));
        parsed.iter().all(|reply| matches!(reply, Some(Reply::Answer(answer)) if answer.answers.len() == 1))
    }
}

#[test]
fn the_dns_process_outlives_the_node_and_is_replaced_while_a_query_waits() {
    let mut cluster = Cluster::start();
    let api = field(&cluster.kubectl(), "service/kubernetes", ".spec.clusterIP");
    let server = format!("{}.10", api.strip_suffix(".1").unwrap());
    let create = |cluster: &mut Cluster, name: &str| {
        cluster.kubectl().run_with(&["apply", "-f", "-"], &service(name, "ports: [{port: 80}]")).ok();
        cluster.wait_until("the Service resolves", LIMIT, |_| {
            let name = format!("{name}.default.svc.cluster.local");
            let output = Command::new(BUSYBOX).args(["nslookup", "-type=a", &name, &server]).output().unwrap();
            String::from_utf8_lossy(&output.stdout).contains(&format!("Name:\t{name}")).then_some(())
        });
    };
    create(&mut cluster, "before");
    let first = cluster.wait_until("the DNS process runs", LIMIT, |cluster| dns_process(cluster));

    cluster.stop();
    assert!(PendingQuery::send(&server, "before").finds_address());
    cluster.restart();
    assert!(PendingQuery::send(&server, "before").finds_address());
    create(&mut cluster, "after");
    assert_eq!(dns_process(&cluster), Some(first));

    // A stopped process reads nothing, so the query is still in the sockets when it is killed.
    kill(Pid::from_raw(first.0), Signal::SIGSTOP).unwrap();
    cluster.wait_until("all threads have stopped", LIMIT, |_| {
        let mut threads = std::fs::read_dir(format!("/proc/{}/task", first.0)).unwrap().flatten();
        let is_stopped = |status: String| status.contains("State:\tT");
        threads.all(|thread| std::fs::read_to_string(thread.path().join("status")).is_ok_and(is_stopped)).then_some(())
    });
    let waiting = PendingQuery::send(&server, "after");
    kill(Pid::from_raw(first.0), Signal::SIGKILL).unwrap();
    assert!(waiting.finds_address(), "{}", cluster.logs());
    cluster.wait_until("another process runs", LIMIT, |cluster| dns_process(cluster).filter(|second| *second != first));
}
