//! Rollouts of a Deployment without probes or hooks, under load.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::objects::{TIMEOUT, field};
use crate::support::unused_port::unused_port;
use crate::support::wait::{self, LIMIT};

/// Pause between the requests of a client, which limits the load on the machine.
const PAUSE: Duration = Duration::from_millis(15);

/// A client that never repeats a request. It uses POST, so that the Ingress proxy repeats none either.
struct Client {
    address: SocketAddr,
    /// Value of the `Connection` header.
    connection: &'static str,
    stream: Option<TcpStream>,
}

impl Client {
    fn post(&mut self) -> io::Result<()> {
        let connect = || TcpStream::connect_timeout(&self.address, Duration::from_secs(10));
        let mut stream = self.stream.take().map_or_else(connect, Ok)?;
        stream.set_read_timeout(Some(LIMIT))?;
        stream
            .write_all(format!("POST / HTTP/1.1\r\nHost: web\r\nConnection: {}\r\n\r\n", self.connection).as_bytes())?;

        let (mut response, mut buffer) = (String::new(), [0; 1024]);
        while crate::support::http::complete_body(&response).is_none() {
            let length = stream.read(&mut buffer)?;
            response += &String::from_utf8_lossy(&buffer[..length]);
            if length == 0 || !response.starts_with("HTTP/1.1 200") {
                return Err(io::Error::other(format!("the response is {response:?}")));
            }
        }
        self.stream = (!response.contains("connection: close")).then_some(stream);
        Ok(())
    }
}

#[test]
fn a_rollout_loses_no_request() {
    let (images, http, https) = (Images::serve(), unused_port(), unused_port());
    let cluster = Cluster::configured(|_| format!("ingress: {{httpPort: {http}, httpsPort: {https}}}\n"));
    let kubectl = cluster.kubectl();
    kubectl.ok(&["create", "deployment", "web", "--port=80", "--replicas=2", "--image", &images.guest("http-cases")]);
    kubectl.ok(&["expose", "deployment", "web"]);
    kubectl.ok(&["create", "ingress", "web", "--default-backend=web:80"]);
    kubectl.ok(&["rollout", "status", "deployment/web", TIMEOUT]);

    let mut clients = Vec::new();
    for address in [format!("127.0.0.1:{http}"), format!("{}:80", field(&kubectl, "service/web", ".spec.clusterIP"))] {
        for connection in ["close", "keep-alive"] {
            let mut client = Client { address: address.parse().unwrap(), connection, stream: None };
            assert!(wait::poll(LIMIT, || client.post().ok()).is_some(), "{address} does not respond");
            clients.push(client);
        }
    }

    // The first rollout stops isolated pods, and the second dense ones.
    let roll_out = || {
        for class in [Some("wasm-dense"), None] {
            let old = kubectl.ok(&["get", "pods", "-o", "name"]);
            let patch = json!({"spec": {"template": {"spec": {"runtimeClassName": class}}}});
            kubectl.ok(&["patch", "deployment", "web", "-p", &patch.to_string()]);
            for pod in old.lines() {
                kubectl.ok(&["wait", "--for=delete", pod, TIMEOUT]);
            }
        }
    };
    thread::scope(|threads| {
        let rollouts = threads.spawn(roll_out);
        while !rollouts.is_finished() {
            for client in &mut clients {
                client.post().unwrap_or_else(|error| panic!("{}, {}: {error}", client.address, client.connection));
            }
            thread::sleep(PAUSE);
        }
    });
}
