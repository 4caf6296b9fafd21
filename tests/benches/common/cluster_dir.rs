//! Start and end of the clusters of a benchmark, which use one directory one after another.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::measured_binary;

/// Longest wait until a cluster is ready. One that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(60);
/// Pause between two checks: far shorter than the measured times.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A directory for the data of clusters. Dropping it removes everything of them from the machine.
#[derive(Debug)]
pub(crate) struct ClusterDir {
    dir: tempfile::TempDir,
    binary: PathBuf,
}

/// A running cluster, stopped on drop.
pub(crate) struct Cluster {
    process: Child,
    /// Client of an administrator.
    pub(crate) client: Client,
    /// Start time of `bireme up`.
    pub(crate) started: Instant,
    /// Time from there to the first success of `/readyz` over HTTPS.
    pub(crate) api_ready: Duration,
}

impl ClusterDir {
    pub(crate) fn new() -> anyhow::Result<Self> {
        Self::of(&measured_binary())
    }

    /// Creates a directory for the clusters of this binary.
    pub(crate) fn of(binary: &Path) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("bireme-bench-").tempdir().context("cannot create a directory")?;
        Ok(Self { dir, binary: binary.to_owned() })
    }

    /// Path of the data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Path of the administrator's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    /// Writes the configuration file of the clusters that are started from now on.
    pub(crate) fn configure(&self, settings: &str) -> anyhow::Result<()> {
        let text = format!("apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\n{settings}\n");
        fs::write(self.settings(), text).context("cannot write the settings")
    }

    fn settings(&self) -> PathBuf {
        self.dir.path().join("settings.yaml")
    }

    /// Runs `bireme up` until its API is ready.
    pub(crate) async fn up(&self) -> anyhow::Result<Cluster> {
        let (kubeconfig, log) = (self.kubeconfig(), self.dir.path().join("up.log"));
        if kubeconfig.exists() {
            fs::remove_file(&kubeconfig)?;
        }
        let mut up = Command::new(&self.binary);
        up.args(["up", "--listen", "127.0.0.1:0", "--node-name", "node"]);
        up.arg("--data-dir").arg(self.data()).arg("--kubeconfig").arg(&kubeconfig);
        if self.settings().exists() {
            up.arg("--config").arg(self.settings());
        }
        // With its own process group Ctrl-C reaches only the benchmark, which then stops the cluster in order.
        up.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        let started = Instant::now();
        let mut process = Guard(Some(up.spawn().context("cannot start bireme")?));
        let client = loop {
            let ended = process.0.as_mut().and_then(|process| process.try_wait().transpose()).transpose()?;
            let output = || fs::read_to_string(&log).unwrap_or_default();
            if let Some(status) = ended {
                anyhow::bail!("bireme up ended with {status}: {}", output());
            }
            anyhow::ensure!(started.elapsed() < LIMIT, "the API is not ready within {LIMIT:?}: {}", output());
            // The file is renamed into place, so it is complete.
            if kubeconfig.exists() {
                let client = connect(&kubeconfig).await?;
                if is_ready(&client).await? {
                    break client;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let api_ready = started.elapsed();
        let process = process.0.take().context("bireme up is gone")?;
        Ok(Cluster { process, client, started, api_ready })
    }
}

async fn connect(kubeconfig: &Path) -> anyhow::Result<Client> {
    let (kubeconfig, options) = (Kubeconfig::read_from(kubeconfig)?, KubeConfigOptions::default());
    Ok(Client::try_from(Config::from_custom_kubeconfig(kubeconfig, &options).await?)?)
}

async fn is_ready(client: &Client) -> anyhow::Result<bool> {
    let request = http::Request::get("/readyz").body(Vec::new())?;
    match client.request_text(request).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.code >= 500 => Ok(false),
        Err(error) => Err(error).context("cannot read /readyz"),
    }
}

impl Cluster {
    /// Process id of `bireme up`.
    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        stop(&mut self.process);
    }
}

/// Stops a cluster that did not become ready.
struct Guard(Option<Child>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.iter_mut().for_each(stop);
    }
}

/// Stops `bireme up` as Ctrl-C does, and waits for it.
fn stop(process: &mut Child) {
    let signalled = i32::try_from(process.id()).map(|id| kill(Pid::from_raw(id), Signal::SIGINT));
    match (signalled, process.wait()) {
        (Ok(Ok(())), Ok(status)) if status.success() => {}
        (signalled, ended) => eprintln!("cannot stop bireme up: signal {signalled:?}, end {ended:?}"),
    }
}

impl Drop for ClusterDir {
    fn drop(&mut self) {
        match Command::new(&self.binary).arg("down").arg("--data-dir").arg(self.data()).output() {
            Ok(down) if down.status.success() => {}
            Ok(down) => eprintln!("bireme down: {}", String::from_utf8_lossy(&down.stderr)),
            Err(error) => eprintln!("bireme down: {error}"),
        }
    }
}
