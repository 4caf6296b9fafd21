//! Real Redis and NATS servers on loopback, which `cargo xtask setup` installs.

#![allow(dead_code, reason = "the tests of two crates each use a part")]

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use tempfile::TempDir;
use tokio::net::TcpSocket;

/// Longest wait for anything.
pub(crate) const LIMIT: Duration = Duration::from_secs(180);

/// Kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Redis,
    Nats,
}

/// A server, killed when dropped.
pub(crate) struct Server {
    pub(crate) port: u16,
    scheme: &'static str,
    command: Command,
    child: Option<Child>,
    directory: TempDir,
    /// Bound but not listening, so that no other test gets the port while the server is down.
    _reservation: TcpSocket,
}

/// Waits until a function returns a value.
pub(crate) fn poll<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(Instant::now() < deadline, "waited for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

impl Server {
    /// Starts a server with further arguments, in which `PORT` stands for its port.
    pub(crate) fn start(kind: Kind, arguments: &[&str]) -> Self {
        let reservation = TcpSocket::new_v4().unwrap();
        reservation.set_reuseaddr(true).unwrap();
        reservation.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let port = reservation.local_addr().unwrap().port();

        let (scheme, defaults) = match kind {
            Kind::Redis => ("redis", "--bind 127.0.0.1 --port PORT --appendonly yes"),
            Kind::Nats => ("nats", "--addr 127.0.0.1 --port PORT --jetstream --store_dir ."),
        };
        let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools").join(scheme);
        let directory = TempDir::new().unwrap();
        let mut command = Command::new(tools.join(format!("{scheme}-server")));
        let arguments = defaults.split(' ').chain(arguments.iter().copied());
        command.args(arguments.map(|argument| if argument == "PORT" { port.to_string() } else { argument.to_owned() }));
        command.env("LD_LIBRARY_PATH", tools).current_dir(&directory).stdout(Stdio::null()).stderr(Stdio::null());

        let mut server = Self { port, scheme, command, child: None, directory, _reservation: reservation };
        server.restart();
        server
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.port)
    }

    /// Returns a runtime configuration in which this server is the default broker and key-value store.
    pub(crate) fn config(&self) -> String {
        self.config_with_url(&self.url())
    }

    pub(crate) fn config_with_url(&self, url: &str) -> String {
        let backend = format!("type = \"{}\"\nurl = \"{url}\"\n", self.scheme);
        format!("[message_broker.default]\n{backend}[key_value_store.default]\n{backend}")
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Starts it again with its data, and waits until it listens.
    pub(crate) fn restart(&mut self) {
        self.kill();
        let child = self.child.insert(self.command.spawn().expect("cargo xtask setup installs the server"));
        poll("the server's port", || {
            assert_eq!(child.try_wait().unwrap(), None, "the server has exited");
            TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).ok()
        });
    }

    /// Starts a NATS server again without its data.
    #[allow(dead_code, reason = "the tests of other crates include this file too")]
    pub(crate) fn restart_empty(&mut self) {
        self.kill();
        std::fs::remove_dir_all(self.directory.path().join("jetstream")).unwrap();
        self.restart();
    }

    /// Stops the process, so that its connections stay open but silent.
    pub(crate) fn freeze(&self) {
        kill(self.pid(), Signal::SIGSTOP).unwrap();
        waitpid(self.pid(), Some(WaitPidFlag::WUNTRACED)).unwrap();
    }

    pub(crate) fn thaw(&self) {
        kill(self.pid(), Signal::SIGCONT).unwrap();
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.as_ref().unwrap().id().cast_signed())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
