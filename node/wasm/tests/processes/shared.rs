//! Shared worker; the test replaces its shim.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use wasm::worker::shared::{DnsFiles, FromShared, SocketKind, StdioChannel, ToShared};
use wasm::{ExitReason, FromWorker, Link, PreloadedEngines, Preopen, WorkerExit, WorkerSpec};

use crate::http::{post, upstream_server};
use crate::load::{GUEST, MemoryWatch, open_streams, statuses};
use crate::messaging::server::{Kind, Server};
use crate::messaging::{CLIENT, Client, HANDLER, with_broker};
use crate::otel::{Collector, items, logging_command};
use crate::support::{TestEnv, exe, reserve_port, spec};

/// First argument of this executable in the shared worker's role.
pub(crate) const ROLE: &str = "shared-worker";

/// Longest wait for anything.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Main function of the role: standard input is the link, and standard output carries the guests' output.
pub(crate) fn role_main() -> ExitCode {
    let preloaded: &'static PreloadedEngines = Box::leak(Box::new(PreloadedEngines::new().unwrap()));
    let duplicate = |descriptor: std::os::fd::BorrowedFd<'_>| descriptor.try_clone_to_owned().unwrap();
    let link = Link::from(duplicate(std::io::stdin().as_fd()));
    wasm::worker::shared::run(preloaded, link, StdioChannel::from(duplicate(std::io::stdout().as_fd()))).unwrap();
    ExitCode::SUCCESS
}

/// A shared worker, killed when dropped.
struct SharedWorker {
    env: TestEnv,
    child: Child,
    link: Link,
    stdio: StdioChannel,
    output: BTreeMap<u64, String>,
    messages: Vec<(u64, FromWorker)>,
}

impl SharedWorker {
    fn spawn() -> Self {
        let (link, worker_link) = Link::pair().unwrap();
        let (stdio, worker_stdio) = StdioChannel::pair().unwrap();
        let mut command = Command::new(exe());
        command
            .arg(ROLE)
            .stdin(Stdio::from(OwnedFd::from(worker_link)))
            .stdout(Stdio::from(OwnedFd::from(worker_stdio)));
        let child = command.spawn().unwrap();
        Self { env: TestEnv::new(), child, link, stdio, output: BTreeMap::new(), messages: Vec::new() }
    }

    fn send(&self, message: &ToShared, descriptors: &[OwnedFd]) {
        let borrowed: Vec<_> = descriptors.iter().map(AsFd::as_fd).collect();
        self.link.send_with_descriptors(message, &borrowed).unwrap();
    }

    fn start(&self, guest: u64, name: &str, spec: WorkerSpec, listeners: Vec<TcpListener>) {
        let mut descriptors = vec![OwnedFd::from(self.env.compiled(name))];
        descriptors.extend(listeners.into_iter().map(OwnedFd::from));
        descriptors.extend(spec.preopens.iter().map(|preopen| OwnedFd::from(File::open(&preopen.host).unwrap())));
        let names =
            DnsFiles { hosts: "127.0.0.1 upstream\n".to_owned(), resolv_conf: "nameserver 127.0.0.1\n".to_owned() };
        self.send(&ToShared::Start { guest, spec: Box::new(spec), names }, &descriptors);
    }

    /// Serves `http-cases` and returns its port.
    fn serve(&mut self, guest: u64, adjust: impl FnOnce(&mut WorkerSpec)) -> u16 {
        self.serve_guest(guest, "http-cases.wasm", adjust)
    }

    fn serve_guest(&mut self, guest: u64, name: &str, adjust: impl FnOnce(&mut WorkerSpec)) -> u16 {
        let port = reserve_port();
        let listeners = wasm::worker::bind_listeners(port, &[IpAddr::from(Ipv4Addr::LOCALHOST)]).unwrap();
        let mut spec = WorkerSpec { port: Some(port), ..spec(name) };
        adjust(&mut spec);
        self.start(guest, name, spec, listeners);
        self.wait(guest, |message| matches!(message, FromWorker::Ready));
        port
    }

    /// Acts as the shim until the guest has sent the expected message.
    fn wait(&mut self, guest: u64, is_expected: impl Fn(&FromWorker) -> bool) -> FromWorker {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.receive_message();
            if let Some(index) =
                self.messages.iter().position(|(sender, message)| *sender == guest && is_expected(message))
            {
                return self.messages.remove(index).1;
            }
            assert!(
                Instant::now() < deadline,
                "guest {guest} sent only {:?} and wrote {:?}",
                self.messages,
                self.output
            );
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn receive_message(&mut self) {
        match self.link.receive::<FromShared>() {
            Ok(Some(FromShared::Said { guest, said })) => {
                // Its output was sent before.
                self.read_output();
                self.messages.push((guest, said));
            }
            Ok(Some(FromShared::Socket { number, kind, .. })) => {
                assert_eq!(kind, SocketKind::Tcp4);
                let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
                let socket = socket(AddressFamily::Inet, SockType::Stream, flags, None).unwrap();
                self.send(&ToShared::Socket { number, refusal: None }, &[socket]);
            }
            Ok(Some(FromShared::Used { .. })) => panic!("unexpected resource usage"),
            Ok(None) => panic!("the worker closed its link"),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
        }
        self.read_output();
    }

    fn read_output(&mut self) {
        while let Some(packet) = self.stdio.read().unwrap() {
            self.output.entry(packet.guest).or_default().push_str(&String::from_utf8(packet.text).unwrap());
        }
    }

    /// Waits for a text in a guest's output.
    fn wait_for_output(&mut self, guest: u64, text: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.output.get(&guest).is_some_and(|output| output.contains(text)) {
            assert!(Instant::now() < deadline, "guest {guest} did not write {text:?}: {:?}", self.output);
            self.receive_message();
        }
    }

    fn wait_exit(&mut self, guest: u64) -> WorkerExit {
        match self.wait(guest, |message| matches!(message, FromWorker::End(_))) {
            FromWorker::End(exit) => exit,
            other => panic!("expected an exit, not {other:?}"),
        }
    }

    /// Sends a request to a guest, and acts as the shim until the response.
    fn post(&mut self, port: u16, path: &str) -> (u16, String) {
        let path = path.to_owned();
        let request = std::thread::spawn(move || post(port, &path, ""));
        while !request.is_finished() {
            self.receive_message();
            std::thread::sleep(Duration::from_millis(1));
        }
        request.join().unwrap()
    }
}

impl Drop for SharedWorker {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

pub(crate) fn requests_of_a_dense_pod_wait_for_its_own_memory() {
    let mut worker = SharedWorker::spawn();
    let [port, neighbour] =
        [1, 2].map(|guest| worker.serve_guest(guest, GUEST, |spec| spec.memory_limit = Some(96 << 20)));
    let memory = MemoryWatch::start(worker.child.id());

    assert_eq!(statuses(port, "/s20/t30/s20", 12), [200; 12]);
    assert_eq!(statuses(port, "/t1/s100", 30), [200; 30]);
    assert!(memory.peak_mebibytes() < 96);

    // The first pod is full, and the second still has all of its own memory.
    let _full = open_streams(port, "/t40/a50/h/s600000", 1);
    assert_eq!(statuses(neighbour, "/t40/a50", 1), [200]);
}

pub(crate) fn guests_do_not_affect_each_other() {
    let mut worker = SharedWorker::spawn();
    let port = worker.serve(1, |_| {});
    let limited_port = worker.serve(2, |spec| spec.memory_limit = Some(32 << 20));
    worker.start(3, "trap.wasm", spec("trap.wasm"), Vec::new());
    let trapped = worker.wait_exit(3);
    assert_eq!((trapped.code, trapped.reason), (134, ExitReason::WasmTrap));
    assert!(trapped.message.contains("divide_by_zero"), "{}", trapped.message);
    assert_eq!(worker.post(limited_port, "/grow").1, "refused");
    assert_eq!(worker.post(port, "/grow").1, "granted");
    assert_eq!(worker.post(limited_port, "/trap").0, 500);
    worker.wait_for_output(2, "overreach");
    assert!(!worker.output.contains_key(&1), "{:?}", worker.output);
    worker.start(4, "spin.wasm", spec("spin.wasm"), Vec::new());
    worker.wait(4, |message| matches!(message, FromWorker::Ready));
    assert_eq!(worker.post(port, "/fine"), (200, "/fine".to_owned()));
    worker.send(&ToShared::Stop { guest: 4 }, &[]);
    assert_eq!(worker.wait_exit(4).code, 143);
}

pub(crate) fn each_guest_has_its_own_arguments_directories_and_output() {
    let mut worker = SharedWorker::spawn();
    let host = worker.env.dir.path().join("volume");
    std::fs::create_dir(&host).unwrap();
    std::fs::write(host.join("greeting"), "from a volume").unwrap();
    for guest in [1, 2] {
        let mut spec = spec("hello-cli.wasm");
        spec.args = ["hello".to_owned(), format!("exit={guest}"), "cat=/data/greeting".to_owned()].to_vec();
        spec.preopens = vec![Preopen { host: host.clone(), guest: "/data".to_owned(), read_only: true }];
        worker.start(guest, "hello-cli.wasm", spec, Vec::new());
    }
    for guest in [2, 1] {
        assert_eq!(u64::try_from(worker.wait_exit(guest).code).unwrap(), guest);
        let expected = format!("arguments: hello exit={guest} cat=/data/greeting\nfile: from a volume\n");
        assert_eq!(worker.output[&guest], expected);
    }
}

pub(crate) fn guests_use_the_engines_default_features() {
    let mut worker = SharedWorker::spawn();
    let path = worker.env.artifact(&format!(r#"(module {} (func (export "_start")))"#, crate::features::FEATURES));
    let guest = path.to_str().unwrap();
    worker.start(1, guest, spec(guest), Vec::new());
    let end = worker.wait(1, |message| matches!(message, FromWorker::End(_)));
    assert!(matches!(end, FromWorker::End(WorkerExit { code: 0, .. })), "{end:?}");
}

pub(crate) fn outgoing_connections_use_the_shims_sockets() {
    let mut worker = SharedWorker::spawn();
    let (request_sender, _requests) = channel();
    let (respond, responses) = channel();
    let port = upstream_server(request_sender, responses);
    (0..2).for_each(|_| respond.send(()).unwrap());
    let guest_port = worker.serve(1, |spec| spec.grants.outgoing_hosts = vec!["*".to_owned()]);
    for host in ["127.0.0.1", "upstream"] {
        assert_eq!(worker.post(guest_port, &format!("/call?{host}:{port}")), (200, "status 203".to_owned()), "{host}");
    }
}

pub(crate) fn each_guest_has_its_own_cas() {
    let certificate = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let volume = tempfile::tempdir().unwrap();
    std::fs::write(volume.path().join("ca.crt"), certificate.cert.pem()).unwrap();
    let call = format!("/call?127.0.0.1:{};tls", crate::tls::tls_server(&certificate));

    let mut worker = SharedWorker::spawn();
    let cases = [
        (1, "/ca/ca.crt", "status 200"),
        (2, "", "ErrorCode::TlsCertificateError"),
        (3, "/ca/missing", "ErrorCode::ConfigurationError"),
    ];
    for (guest, bundle, expected) in cases {
        let port = worker.serve(guest, |spec| {
            spec.grants.outgoing_hosts = vec!["127.0.0.1".to_owned()];
            spec.env = vec![("SSL_CERT_FILE".to_owned(), bundle.to_owned())];
            spec.preopens = vec![Preopen { host: volume.path().to_owned(), guest: "/ca".to_owned(), read_only: true }];
        });
        assert_eq!(worker.post(port, &call).1, expected);
    }
    worker.wait_for_output(3, "cannot read CA certificates from /ca/missing");
}

pub(crate) fn each_guest_has_its_own_collector() {
    let mut worker = SharedWorker::spawn();
    let (command, collectors) = (logging_command(&worker.env), [Collector::start(), Collector::start()]);
    for (guest, env) in [(1, collectors[0].env(&[])), (2, Vec::new()), (3, collectors[1].env(&[]))] {
        worker.start(guest, &command, WorkerSpec { env, ..spec(&command) }, Vec::new());
        assert_eq!(worker.wait_exit(guest).code, 0);
    }
    assert_eq!(collectors.map(|collector| items(&collector.exports().logs).len()), [1, 1]);
}

pub(crate) fn killing_a_guest_closes_its_connections() {
    let mut worker = SharedWorker::spawn();
    let port = worker.serve(1, |_| {});
    let other_port = worker.serve(2, |_| {});
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.write_all(b"GET /stalled HTTP/1.1\r\nHost: test\r\n\r\n").unwrap();
    let mut response = [0; 1024];
    while !String::from_utf8_lossy(&response).contains("part") {
        assert_ne!(client.read(&mut response).unwrap(), 0, "the response ended early");
    }
    worker.send(&ToShared::Kill { guest: 1 }, &[]);
    assert_eq!(worker.wait_exit(1).code, 137);
    let remaining = client.read_to_end(&mut Vec::new());
    assert!(remaining.is_err() || remaining.is_ok_and(|length| length == 0), "the response continued");

    // This process created the listener, so a child that another test is starting may still have a copy.
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = wasm::worker::bind_listeners(port, &[IpAddr::from(Ipv4Addr::LOCALHOST)]) {
        assert!(Instant::now() < deadline, "the port is not released: {error}");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(worker.post(other_port, "/fine").0, 200);
}

pub(crate) fn guests_handle_messages_from_redis() {
    let mut worker = SharedWorker::spawn();
    let broker = Server::start(Kind::Redis, &[]);
    let client = Client::start(&worker.env, with_broker(CLIENT, &broker, &[]));
    worker.start(1, HANDLER, with_broker(HANDLER, &broker, &["jobs.a"]), Vec::new());
    worker.wait_for_output(1, "subscribed to jobs.a");

    client.eventually("/publish/jobs.a/dense");
    worker.wait_for_output(1, "received jobs.a: dense");
}
