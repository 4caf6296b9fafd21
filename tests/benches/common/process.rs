//! Server programs that run during a comparison.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use http::Method;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::load::send;
use super::table::progress;
use super::target::{Target, request};

/// Longest wait until a program is ready. One that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A running program, stopped on drop.
pub(crate) struct Process {
    name: &'static str,
    child: Child,
    /// Path of its log.
    log: PathBuf,
}

impl Drop for Process {
    fn drop(&mut self) {
        let signalled = i32::try_from(self.child.id()).map(|id| kill(Pid::from_raw(id), Signal::SIGTERM));
        if let (Ok(Ok(())), Ok(_)) = (&signalled, self.child.wait()) {
            return;
        }
        eprintln!("cannot stop {}: {signalled:?}", self.name);
    }
}

impl Process {
    /// Starts a program, with its log in `folder`.
    pub(crate) fn start(
        name: &'static str,
        program: &Path,
        arguments: &[String],
        folder: &Path,
    ) -> anyhow::Result<Self> {
        progress(&format!("starting {name}"));
        let log = folder.join(format!("{name}.log"));
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        let child = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
        Ok(Self { name, child, log })
    }

    /// Id of the process.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the program responds with success at a path.
    pub(crate) async fn ready(&mut self, target: &Target, path: &str) -> anyhow::Result<()> {
        let started = Instant::now();
        while !responds(target, path).await {
            let output = || fs::read_to_string(&self.log).unwrap_or_default();
            if let Some(status) = self.child.try_wait()? {
                anyhow::bail!("{} ended with {status}: {}", self.name, output());
            }
            anyhow::ensure!(started.elapsed() < LIMIT, "{} is not ready within {LIMIT:?}: {}", self.name, output());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

async fn responds(target: &Target, path: &str) -> bool {
    let Ok(request) = request(Method::GET, path, "application/json", String::new()) else { return false };
    let Ok(mut connection) = target.connect_http1().await else { return false };
    send(&mut connection, request).await.is_ok()
}

/// Finds a program in `PATH`.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.is_file())
}

/// Returns a loopback address that is free at the moment.
pub(crate) fn free_address() -> anyhow::Result<SocketAddr> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?)
}
