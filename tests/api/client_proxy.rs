//! Clients of the API that reach it only through a proxy.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Output};
use std::sync::mpsc;

use crate::support::BIREME;
use crate::support::control_plane::ControlPlane;

/// Name of the API server that only the proxy knows.
const SERVER: &str = "api.example:6443";

/// Starts a proxy that knows one server, and reports the first line of each request.
fn start_proxy(server: String) -> (SocketAddr, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = client.unwrap();
            let mut head = BufReader::new(client.try_clone().unwrap()).lines().map(Result::unwrap);
            sender.send(head.next().unwrap()).unwrap();
            head.find(String::is_empty).unwrap();
            client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").unwrap();
            let server = TcpStream::connect(&server).unwrap();
            for (mut from, mut to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)] {
                std::thread::spawn(move || {
                    // Either side may end the connection.
                    drop(std::io::copy(&mut from, &mut to));
                    drop(to.shutdown(std::net::Shutdown::Write));
                });
            }
        }
    });
    (address, lines)
}

#[test]
fn clients_and_joining_nodes_use_the_proxy_of_the_environment() {
    let control_plane = ControlPlane::single();
    let member = &control_plane.members[0];
    let (proxy, requests) = start_proxy(member.address.clone());
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("config");
    let admin = fs::read_to_string(member.kubeconfig()).unwrap();
    let named = admin
        .replace(&format!("https://{}", member.address), &format!("https://{SERVER}\n    tls-server-name: kubernetes"));
    fs::write(&config, named).unwrap();
    let token = format!("abcdef.0123456789abcdef.{}", "0".repeat(64));
    let data = folder.path().join("data").display().to_string();
    let run = |arguments: &[&str]| -> Output {
        let listed = std::env::join_paths([&folder.path().join("missing"), &config]).unwrap();
        let mut bireme = Command::new(BIREME);
        bireme.args(arguments).env("KUBECONFIG", listed).env("HTTPS_PROXY", proxy.to_string());
        bireme.env("NO_PROXY", "localhost,").output().unwrap()
    };
    let output = run(&["get", "namespaces"]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("kube-system"), "{output:?}");
    let refused = run(&["node", "--join", SERVER, "--token", &token, "--data-dir", &data]);
    let refused = String::from_utf8(refused.stderr).unwrap();
    assert!(refused.contains("belongs to a different cluster than the token"), "{refused}");
    assert!(requests.try_iter().all(|line| line == format!("CONNECT {SERVER} HTTP/1.1")));
}
