//! Servers of other programs, such as nginx.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a failure ends the benchmark")]

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

/// Tries to reach a server that is starting, and the wait between them.
const START_TRIES: usize = 4000;
const START_RETRY: Duration = Duration::from_millis(25);

/// A server that runs until it is dropped.
pub(crate) struct Server {
    process: Child,
    /// The folder of nginx, if it is one.
    prefix: Option<PathBuf>,
}

impl Server {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self { process: command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")), prefix: None }
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Killing the parent of nginx would leave its workers behind.
        let stop = self.prefix.as_deref().map(|prefix| nginx_command(prefix).args(["-s", "stop"]).status().unwrap());
        if !stop.is_some_and(|status| status.success()) {
            self.process.kill().unwrap();
        }
        self.process.wait().unwrap();
    }
}

pub(crate) fn wait_for(address: SocketAddr) {
    let is_up = |_| TcpStream::connect(address).inspect_err(|_| std::thread::sleep(START_RETRY)).is_ok();
    assert!((0..START_TRIES).any(is_up), "no server has started at {address}");
}

fn nginx_command(prefix: &Path) -> Command {
    let mut command = Command::new("nginx");
    command.arg("-p").arg(prefix).args(["-c", "nginx.conf", "-e", "stderr"]);
    command
}

/// Starts nginx with one worker a core.
pub(crate) fn start_nginx(folder: &Path, server: &str) -> Server {
    std::fs::create_dir_all(folder).unwrap();
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};\n"));
    let configuration = format!(
        "daemon off; worker_processes auto; pid pid; error_log stderr crit;\nevents {{ worker_connections 4096; multi_accept on; }}\n\
         http {{ access_log off; keepalive_requests 1000000000;\n{}{server} }}\n",
        temporary.concat(),
    );
    std::fs::write(folder.join("nginx.conf"), configuration).unwrap();
    Server { process: nginx_command(folder).spawn().expect("nginx is needed"), prefix: Some(folder.to_owned()) }
}

/// A backend that does no work. `auth_request` keeps its connection only after a response without a body.
pub(crate) fn upstream(address: SocketAddr) -> String {
    format!(
        "server {{ listen {address} reuseport backlog=4096; location / {{ return 200 'hello, world'; }}\n\
         location = /auth {{ return 204; }} }}"
    )
}

/// The configuration that ingress-nginx makes, without its Lua scripts and its access log. `directives` are added to its
/// location.
pub(crate) fn reverse_proxy(address: SocketAddr, upstream: SocketAddr, directives: &str) -> String {
    format!(
        "upstream web {{ server {upstream}; keepalive 320; keepalive_requests 1000000000; }}\n\
         server {{ listen {address} reuseport backlog=4096; location / {{ {directives}\n\
         proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header Host $host;\n\
         proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-For $remote_addr;\n\
         proxy_set_header X-Forwarded-Host $host; proxy_set_header X-Forwarded-Port $server_port;\n\
         proxy_set_header X-Forwarded-Proto $scheme; proxy_set_header X-Forwarded-Scheme $scheme; }}\n\
         location = /auth {{ internal; proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ''; }} }}"
    )
}
