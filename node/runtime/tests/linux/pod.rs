//! The fixture of all checks: a pod's namespaces, an image and a container, which are removed afterwards.

use std::cell::OnceCell;
use std::fs::{self, File};
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sched::{CloneFlags, unshare};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{Pid, pipe2, sethostname};
use runtime::cgroup::{Cgroup, Hierarchy};
use runtime::linux::{
    LaunchError, LaunchSpec, LaunchedProcess, PidNamespace, Process, Rootfs, SharedMemory, Stdio, UserNamespace, launch,
};
use runtime_contract::{ContainerOptions, Limits, Mount, Security};
use tempfile::TempDir;

const BUSYBOX: &str = "/bin/busybox";

/// Makes this process like a shim: it is in the network, IPC and UTS namespaces of a pod.
pub(crate) fn enter() {
    assert!(nix::unistd::geteuid().is_root(), "these checks create namespaces and cgroups: run them as root");
    assert!(Path::new(BUSYBOX).exists(), "{BUSYBOX} is missing: apt-get install busybox-static");
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS).unwrap();
    sethostname("pod-a").unwrap();
}

/// Directories and cgroup of a container. Dropping it removes them and kills remaining processes.
pub(crate) struct Fixture {
    pub(crate) dir: TempDir,
    pub(crate) group: Cgroup,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) options: ContainerOptions,
    pub(crate) security: Security,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) cwd: PathBuf,
    pub(crate) image_user: Option<String>,
    pub(crate) lowers: Vec<PathBuf>,
    pub(crate) pid_namespace: PidNamespace,
    pub(crate) users: Option<Arc<UserNamespace>>,
    pub(crate) shared_memory: OnceCell<Arc<SharedMemory>>,
    top: Cgroup,
}

/// Result of a process.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) code: i32,
    pub(crate) output: String,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with_limits(&Limits::default())
    }

    pub(crate) fn with_limits(limits: &Limits) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let name = format!("bireme-test-{}", dir.path().file_name().unwrap().to_str().unwrap().trim_start_matches('.'));
        let hierarchy = Hierarchy::detect().unwrap();
        let top = hierarchy.group(&name).unwrap();
        let group = hierarchy.group(&format!("{name}/pod/container")).unwrap();
        group.create(limits).unwrap();
        let image = dir.path().join("image");
        make_image(&image);
        for name in ["upper", "work", "merged"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        Self {
            lowers: vec![image],
            dir,
            group,
            top,
            mounts: Vec::new(),
            options: ContainerOptions::default(),
            security: Security::default(),
            env: Vec::new(),
            cwd: "/".into(),
            image_user: None,
            pid_namespace: PidNamespace::Own,
            users: None,
            shared_memory: OnceCell::new(),
        }
    }

    pub(crate) fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    pub(crate) fn process(&self, command: &[&str], stdio: Stdio) -> Process {
        Process {
            command: command.iter().map(|&word| word.to_owned()).collect(),
            env: self.env.clone(),
            cwd: self.cwd.clone(),
            image_user: self.image_user.clone(),
            security: self.security.clone(),
            stdio,
            oom_score_adj: None,
            options: self.options.process.clone(),
        }
    }

    pub(crate) fn start(&self, command: &[&str], stdio: Stdio) -> Result<LaunchedProcess, LaunchError> {
        let at = |name: &str| self.dir.path().join(name);
        let shared_memory =
            self.shared_memory.get_or_init(|| Arc::new(SharedMemory::new(self.users.as_deref()).unwrap()));
        launch(&LaunchSpec {
            process: self.process(command, stdio),
            rootfs: Rootfs { lowers: self.lowers.clone(), upper: at("upper"), work: at("work"), merged: at("merged") },
            mounts: self.mounts.clone(),
            options: self.options.clone(),
            pid_namespace: self.pid_namespace.clone(),
            users: self.users.clone(),
            shared_memory: Arc::clone(shared_memory),
            group: self.group.clone(),
        })
    }

    /// Runs a command; returns its exit code and both output streams as one.
    pub(crate) fn run(&self, command: &[&str]) -> Result<Outcome, LaunchError> {
        let (reader, stdio) = pipes();
        let started = self.start(command, stdio)?;
        Ok(finish(&started, reader))
    }

    /// Runs a shell script and checks its output.
    pub(crate) fn check(&self, script: &str, expected: &str) {
        let outcome = self.run(&["sh", "-c", script]).unwrap_or_else(|error| panic!("{script}: {error}"));
        assert_eq!(outcome.output.trim_end(), expected, "{script} (exit code {})", outcome.code);
    }

    /// Creates a directory of the node and mounts it in the container.
    pub(crate) fn volume(&mut self, name: &str, container: &str, read_only: bool) -> PathBuf {
        let host = self.dir.path().join(name);
        fs::create_dir_all(&host).unwrap();
        self.mounts.push(Mount::new(&host, container, read_only));
        host
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // A failed check may have left processes. A second panic here would hide the first one.
        let killed = self.top.kill_all();
        while waitpid(Pid::from_raw(-1), None).is_ok() {}
        let removed = self.top.remove();
        if !std::thread::panicking() {
            killed.unwrap();
            removed.unwrap();
        }
    }
}

/// Creates one pipe for both output streams.
pub(crate) fn pipes() -> (OwnedFd, Stdio) {
    let (reader, writer) = pipe2(nix::fcntl::OFlag::O_CLOEXEC).unwrap();
    let stderr = writer.try_clone().unwrap();
    (reader, Stdio::Pipes { stdin: None, stdout: writer, stderr })
}

/// Reads the output to its end and reaps the process.
pub(crate) fn finish(started: &LaunchedProcess, reader: OwnedFd) -> Outcome {
    let mut output = Vec::new();
    // A terminal returns EIO at its end.
    File::from(reader)
        .read_to_end(&mut output)
        .or_else(|e| if e.raw_os_error() == Some(5) { Ok(0) } else { Err(e) })
        .unwrap();
    Outcome { code: reap(started.pid), output: String::from_utf8_lossy(&output).into_owned() }
}

/// Reaps a process; returns its exit code as in shells.
pub(crate) fn reap(pid: i32) -> i32 {
    match waitpid(Pid::from_raw(pid), None).unwrap() {
        WaitStatus::Exited(_, code) => code,
        WaitStatus::Signaled(_, signal, _) => 128 + signal as i32,
        other => panic!("unexpected {other:?}"),
    }
}

fn make_image(image: &Path) {
    for dir in ["bin", "etc", "tmp"] {
        fs::create_dir_all(image.join(dir)).unwrap();
    }
    fs::copy(BUSYBOX, image.join("bin/busybox")).unwrap();
    let applets = "sh cat id env pwd echo ls mount umount unshare sleep mknod dd head hostname ps stat readlink touch \
                   tty stty chmod kill true grep wc test sort tail";
    for name in applets.split_whitespace() {
        symlink("busybox", image.join("bin").join(name)).unwrap();
    }
    fs::write(image.join("etc/passwd"), "root:x:0:0::/root:/bin/sh\nweb:x:33:33::/var/www:/bin/sh\n").unwrap();
    fs::write(image.join("etc/group"), "root:x:0:\nweb:x:33:\nlogs:x:44:web\n").unwrap();
    fs::write(image.join("etc/plain"), "not a program\n").unwrap();
}
