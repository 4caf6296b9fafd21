//! containerd in its folder folder, and skopeo with umoci, used through their command lines.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::support::wait;

/// Longest wait until containerd responds.
const LIMIT: Duration = Duration::from_secs(20);

/// A running containerd, stopped on drop.
#[derive(Debug)]
pub(crate) struct Containerd {
    process: Child,
    socket: PathBuf,
}

impl Containerd {
    pub(crate) fn start(folder: &Path) -> anyhow::Result<Self> {
        let folder = folder.join("containerd");
        std::fs::create_dir(&folder)?;
        let (socket, config) = (folder.join("socket"), folder.join("config.toml"));
        let text = format!(
            "version = 2\nroot = '{0}/root'\nstate = '{0}/state'\ndisabled_plugins = ['io.containerd.grpc.v1.cri']\n\
             [grpc]\naddress = '{1}'\n",
            folder.display(),
            socket.display()
        );
        std::fs::write(&config, text)?;
        let log = std::fs::File::create(folder.join("log"))?;
        let mut command = Command::new("containerd");
        command.arg("--config").arg(config).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let process = command.spawn().context("cannot run containerd: apt-get install containerd")?;
        let containerd = Self { process, socket };
        let responds = || containerd.ctr(&["version"]).ok();
        wait::poll(LIMIT, responds).context("containerd does not respond")?;
        Ok(containerd)
    }

    fn ctr(&self, arguments: &[&str]) -> anyhow::Result<String> {
        run(Command::new("ctr").arg("--address").arg(&self.socket).args(arguments))
    }

    /// Pulls and unpacks an image, returns the time, and removes the image.
    pub(crate) fn pull(&self, image: &str) -> anyhow::Result<Duration> {
        let started = Instant::now();
        self.ctr(&["images", "pull", "--plain-http", image])?;
        let took = started.elapsed();
        // `--sync` waits until content and snapshots are removed.
        self.ctr(&["images", "remove", "--sync", image])?;
        Ok(took)
    }

    /// Imports an image from an archive, returns the time, and removes the image.
    pub(crate) fn import(&self, archive: &Path, image: &str) -> anyhow::Result<Duration> {
        let started = Instant::now();
        run(Command::new("ctr").arg("--address").arg(&self.socket).args(["images", "import"]).arg(archive))?;
        let took = started.elapsed();
        self.ctr(&["images", "remove", "--sync", image])?;
        Ok(took)
    }

    pub(crate) fn version(&self) -> anyhow::Result<String> {
        let version = run(Command::new("containerd").arg("--version"))?;
        Ok(version.split_whitespace().take(3).collect::<Vec<_>>().join(" "))
    }
}

impl Drop for Containerd {
    fn drop(&mut self) {
        let id = nix::unistd::Pid::from_raw(i32::try_from(self.process.id()).unwrap_or_default());
        let ended = nix::sys::signal::kill(id, nix::sys::signal::Signal::SIGTERM);
        if let Err(error) = ended.map_err(std::io::Error::from).and_then(|()| self.process.wait()) {
            eprintln!("containerd is left running: {error}");
        }
    }
}

/// skopeo for pulling, and umoci for unpacking.
#[derive(Debug)]
pub(crate) struct Umoci(PathBuf);

impl Umoci {
    pub(crate) fn new(folder: &Path) -> Self {
        Self(folder.join("umoci"))
    }

    /// Pulls and unpacks an image, returns the time, and removes the files.
    pub(crate) fn pull(&self, image: &str) -> anyhow::Result<Duration> {
        std::fs::create_dir(&self.0)?;
        let layout = format!("{}/layout:bench", self.0.display());
        let started = Instant::now();
        let mut copy = Command::new("skopeo");
        copy.args([
            "--insecure-policy",
            "copy",
            "--src-tls-verify=false",
            &format!("docker://{image}"),
            &format!("oci:{layout}"),
        ]);
        run(&mut copy)?;
        run(Command::new("umoci").args(["unpack", "--image", &layout]).arg(self.0.join("bundle")))?;
        let took = started.elapsed();
        std::fs::remove_dir_all(&self.0)?;
        Ok(took)
    }

    pub(crate) fn version(&self) -> anyhow::Result<String> {
        let version = |program: &str| run(Command::new(program).arg("--version"));
        Ok(format!("{} and {}", version("skopeo")?.trim(), version("umoci")?.trim()))
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot run {command:?}"))?;
    anyhow::ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
