//! Debian's containerd, in a temporary folder. Nothing of it is left when it is dropped.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::wait::LIMIT;
use super::{leftovers, tool, wait};

/// Settings without CRI, for tests that only use images.
const WITHOUT_PODS: &str = "disabled_plugins = ['io.containerd.grpc.v1.cri', 'io.containerd.internal.v1.opt']\n";

/// A running containerd.
#[derive(Debug)]
pub(crate) struct Containerd {
    process: Option<Child>,
    folder: tempfile::TempDir,
}

impl Containerd {
    /// Starts one that only holds images.
    pub(crate) fn start() -> Self {
        Self::with(|_| WITHOUT_PODS.to_owned())
    }

    /// Starts one that runs pods over CRI, with this image for sandboxes and with CNI in its own folder.
    pub(crate) fn for_pods(sandbox_image: &str) -> Self {
        // Not every machine lets its root lower `oom_score_adj`.
        Self::with(|folder| {
            let folder = folder.display();
            format!(
                "disabled_plugins = ['io.containerd.internal.v1.opt']\n\
                 [plugins.'io.containerd.grpc.v1.cri']\n\
                 sandbox_image = '{sandbox_image}'\n\
                 netns_mounts_under_state_dir = true\n\
                 restrict_oom_score_adj = true\n\
                 [plugins.'io.containerd.grpc.v1.cri'.cni]\n\
                 bin_dir = '{folder}/cni/bin'\n\
                 conf_dir = '{folder}/cni/net.d'\n\
                 [plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.runc]\n\
                 runtime_type = 'io.containerd.runc.v2'\n\
                 [plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.runc.options]\n\
                 Root = '{folder}/runc'\n"
            )
        })
    }

    fn with(settings: impl FnOnce(&Path) -> String) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let text = format!("version = 2\n{}", settings(folder.path()));
        fs::write(folder.path().join("config.toml"), text).unwrap();
        let mut containerd = Self { process: None, folder };
        containerd.launch();
        containerd
    }

    /// Folder of its configuration, state and socket.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts the process, for instance after [`Containerd::kill`].
    pub(crate) fn launch(&mut self) {
        let path = |name: &str| self.folder().join(name);
        let mut command = Command::new(tool("containerd/containerd"));
        command.arg("--config").arg(path("config.toml")).arg("--root").arg(path("root"));
        command.arg("--state").arg(path("state")).arg("--address").arg(path("socket"));
        let log = fs::File::options().create(true).append(true).open(path("log")).unwrap();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.process = Some(command.spawn().unwrap());
        let ready = wait::poll(LIMIT, || self.ctr(&["version"]).output().unwrap().status.success().then_some(()));
        assert!(ready.is_some(), "{}", self.log());
    }

    /// Kills the process; its containers keep running.
    pub(crate) fn kill(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        // It may have ended by itself.
        drop(process.kill().and_then(|()| process.wait()));
    }

    /// Content of its log.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder().join("log")).unwrap()
    }

    pub(crate) fn ctr(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(tool("containerd/ctr"));
        command.arg("--address").arg(self.folder().join("socket")).args(arguments);
        command
    }
}

impl Drop for Containerd {
    fn drop(&mut self) {
        self.kill();
        // The shims outlive it.
        for process in leftovers::processes(self.folder().to_str().unwrap()) {
            // It may be ending already.
            kill(Pid::from_raw(process.0), Signal::SIGKILL).unwrap_or_default();
        }
        if let Err(error) = runtime_contract::mount_table::unmount_below(self.folder()) {
            eprintln!("mounts of containerd are left: {error}");
        }
    }
}
