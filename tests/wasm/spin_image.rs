//! Images with a `spin.toml` that a node must refuse, and the confinement of the process that reads them.

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;

use super::spin::check_contains;
use crate::support::cluster::Cluster;
use crate::support::fixture::{Fixture, fixture};
use crate::support::images::Images;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, wait_for_field_where};
use crate::support::tarball::{Entry, archive, image_above};
use crate::support::wait::{self, LIMIT};

const HEADER: &str = "spin_manifest_version = 2\napplication.name = 'a'\ntrigger.http = [{ route = '/', component = 'a' }]\n[component.a]\n";

/// Starts a cluster whose node downloads components from 127.0.0.1.
pub(super) fn allowing_loopback(settings: &str) -> Fixture {
    let cluster = Cluster::configured(|_| format!("allowedSpinSourceRanges: [127.0.0.1/32]\n{settings}"));
    Fixture { cluster, images: Images::serve() }
}

/// Creates a pod whose image has these files and a component with these settings.
fn start(fixture: &Fixture, kubectl: &Kubectl, name: &str, component: &str, files: &[Entry]) {
    let manifest = Entry::file("spin.toml", format!("{HEADER}{component}").as_bytes());
    let image = image_above(&fixture.images.blobs, archive(&[manifest]), files, &serde_json::json!({}));
    let image = fixture.images.publish(&format!("spin-{name}"), &image);
    kubectl.create(&objects::pod(name, &[&format!("{{name: app, image: '{image}'}}")], &[]));
}

/// Returns the reason why the pod's image is refused, and deletes the pod.
fn refusal(fixture: &Fixture, kubectl: &Kubectl, name: &str) -> String {
    let (pod, path) = (format!("pod/{name}"), ".status.containerStatuses[0].state.waiting.message");
    let message = wait_for_field_where(&fixture.cluster, kubectl, &pod, path, |text| text.contains("cannot be run"));
    kubectl.ok(&["delete", &pod, "--wait=false"]);
    message
}

fn listen(address: &str) -> (TcpListener, u16) {
    let listener = TcpListener::bind((address, 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Waits for a request, and reads its head.
fn accept(listener: &TcpListener) -> TcpStream {
    let (stream, _) = wait::until_ok(|| listener.accept());
    BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
    stream
}

fn url_source(host: &str, port: u16) -> String {
    format!("source = {{ url = 'http://{host}:{port}/a.wasm', digest = 'sha256:{:064}' }}", 0)
}

#[test]
fn local_sources_are_refused_and_errors_are_short() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl().in_new_namespace("spin-refusals");
    let (server, port) = listen("127.0.0.1");
    let hosts = [("address", "127.0.0.1"), ("name", "localhost"), ("mapped", "[::ffff:127.0.0.1]")];
    for (name, host) in hosts {
        start(&fixture, &kubectl, name, &url_source(host, port), &[]);
    }
    let long = "x".repeat(200_000);
    start(&fixture, &kubectl, "line", &format!("source = '{long}"), &[]);
    start(&fixture, &kubectl, "path", &format!("source = '{long}'"), &[]);

    for (name, _) in hosts {
        check_contains(&refusal(&fixture, &kubectl, name), &["local address", "allowedSpinSourceRanges"]);
    }
    assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    for (name, expected) in [("line", "at line 5"), ("path", "no such file")] {
        let message = refusal(&fixture, &kubectl, name);
        assert!(message.contains(expected) && message.len() < 2000, "{message}");
    }
}

#[test]
fn the_inspector_is_confined_and_limited_and_ends_with_its_pod() {
    let fixture = allowing_loopback("wasmCompiler: {maxArtifactSize: 1000}\n");
    let kubectl = fixture.cluster.kubectl().in_new_namespace("spin-inspector");
    let parts = "source = 'a.wasm'\ndependencies.'x:y' = { path = 'a.wasm' }";
    start(&fixture, &kubectl, "parts", parts, &[Entry::file("a.wasm", &[0; 600])]);

    let ((server, port), (other, other_port)) = (listen("127.0.0.1"), listen("127.0.0.2"));
    start(&fixture, &kubectl, "redirect", &url_source("127.0.0.1", port), &[]);
    let redirect =
        format!("HTTP/1.1 302 Found\r\nLocation: http://127.0.0.2:{other_port}/\r\nContent-Length: 0\r\n\r\n");
    accept(&server).write_all(redirect.as_bytes()).unwrap();
    check_contains(&refusal(&fixture, &kubectl, "redirect"), &["leads to 127.0.0.2"]);
    assert_eq!(other.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    check_contains(&refusal(&fixture, &kubectl, "parts"), &["more than 1000 bytes together", "maxArtifactSize"]);

    // The inspector waits for as long as the server does not answer.
    let (server, port) = listen("127.0.0.1");
    let mark = format!("inspected-{}-{port}", fixture.cluster.instance());
    start(&fixture, &kubectl, "slow", &url_source("127.0.0.1", port), &[Entry::file(&mark, b"")]);
    let _request = accept(&server);
    let processes = fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
    let inspectors: Vec<PathBuf> = processes.filter(|process| process.join("root").join(&mark).exists()).collect();
    let [inspector] = &inspectors[..] else { panic!("{inspectors:?}") };

    let status = fs::read_to_string(inspector.join("status")).unwrap();
    check_contains(&status, &["CapPrm:\t0000000000000002\n", "NoNewPrivs:\t1\n", "Seccomp:\t2\n"]);
    assert!(!status.contains("Uid:\t0\t"), "{status}");
    let limits = fs::read_to_string(inspector.join("limits")).unwrap();
    for name in ["Max cpu time", "Max data size"] {
        assert!(limits.lines().any(|line| line.starts_with(name) && !line.contains("unlimited")), "{limits}");
    }
    assert_eq!(fs::write(inspector.join("root/new"), "").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);

    kubectl.ok(&["delete", "pod/slow", "--wait=false"]);
    assert!(wait::poll(LIMIT, || (!inspector.exists()).then_some(())).is_some());
}
