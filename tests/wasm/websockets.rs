//! WebSockets through the Ingress: the sample serves them, and a `wasi:http` server refuses them.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::support::cluster::Cluster;
use crate::support::images::{self, Images};
use crate::support::objects::TIMEOUT;
use crate::support::repository;
use crate::support::unused_port::unused_port;
use crate::support::wait::{self, LIMIT};

/// The example of RFC 6455, section 1.3.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

/// First bytes of unfragmented frames.
const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;

struct Client(BufReader<TcpStream>);

impl Client {
    /// Sends a handshake, and returns the head of the response.
    fn connect(port: u16, host: &str) -> io::Result<(Self, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(LIMIT))?;
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13";
        write!(stream, "GET / HTTP/1.1\r\nHost: {host}\r\n{upgrade}\r\nSec-WebSocket-Key: {KEY}\r\n\r\n")?;

        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut head)? > "\r\n".len() {}
        Ok((Self(stream), head))
    }

    /// Connects until the route works and the head of the response has this text.
    fn wait_for(port: u16, host: &str, text: &str) -> Self {
        let client = wait::poll(LIMIT, || Self::connect(port, host).ok().filter(|(_, head)| head.contains(text)));
        client.unwrap_or_else(|| panic!("{host}: {:?}", Self::connect(port, host).map(|(_, head)| head))).0
    }

    /// Sends a short frame, masked with zeros.
    fn send(&mut self, kind: u8, text: &str) {
        let header = [kind, 0x80 | u8::try_from(text.len()).unwrap(), 0, 0, 0, 0];
        self.0.get_mut().write_all(&[&header, text.as_bytes()].concat()).unwrap();
    }

    #[track_caller]
    fn expect(&mut self, kind: u8, text: &str) {
        let mut frame = vec![0; 2 + text.len()];
        self.0.read_exact(&mut frame).unwrap();
        assert_eq!(frame, [&[kind, u8::try_from(text.len()).unwrap()], text.as_bytes()].concat());
    }
}

#[test]
fn the_sample_serves_several_clients_and_an_http_component_explains_why_it_cannot() {
    let (registry, http, https) = (Images::serve(), unused_port(), unused_port());
    let cluster = Cluster::configured(|_| format!("ingress: {{httpPort: {http}, httpsPort: {https}}}\n"));
    let kubectl = cluster.kubectl();
    let image = images::wasm_file(&registry.blobs, "samples/websocket/websocket.wasm");
    let manifest = std::fs::read_to_string(repository("samples/websocket/websocket.yaml")).unwrap();
    kubectl.create(&manifest.replace("websocket:v1", &registry.publish("websocket", &image)));
    kubectl.ok(&["create", "deployment", "web", "--port=80", "--image", &registry.guest("http-cases")]);
    kubectl.ok(&["expose", "deployment", "web"]);
    kubectl.ok(&["create", "ingress", "web", "--rule=web.localhost/*=web:80"]);
    kubectl.ok(&["rollout", "status", "deployment/chat", TIMEOUT]);

    let mut clients = [(); 2].map(|()| Client::wait_for(http, "chat.localhost", ACCEPT));
    for (sender, text) in [(0, "from the first"), (1, "from the second")] {
        clients[sender].send(TEXT, text);
        for client in &mut clients {
            client.expect(TEXT, text);
        }
    }
    let [mut leaving, mut staying] = clients;
    leaving.send(CLOSE, "");
    leaving.expect(CLOSE, "");
    staying.send(TEXT, "alone");
    staying.expect(TEXT, "alone");

    let mut refused = Client::wait_for(http, "web.localhost", "HTTP/1.1 501");
    let mut body = [0; 36];
    refused.0.read_exact(&mut body).unwrap();
    assert_eq!(&body, b"this server is a wasi:http component");
}
