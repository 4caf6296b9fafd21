//! A whole cluster: the real binary, as a child of the test, in folders of its own. When it is dropped, it checks that
//! nothing of it is left on the machine.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::kubectl::Kubectl;
use super::wait::LIMIT;
use super::{BIREME, first_release, leftovers, rootless, wait};

/// Last lines of each log that a failure shows.
const TAIL: usize = 60;
/// Soft limit of open files at the start, which is the default of shells and services.
pub(crate) const OPEN_FILES: u32 = 1024;
/// A configuration file in the cluster's folder.
const SETTINGS: &str = "up.yaml";

fn write_settings(folder: &Path, settings: &str) {
    let head = "apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\n";
    fs::write(folder.join(SETTINGS), format!("{head}{settings}")).unwrap();
}

/// Lifetime of the cluster's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StateLifetime {
    Durable,
    Ephemeral,
}

/// A running cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    lifetime: StateLifetime,
    /// User that runs it; root when absent.
    user: Option<u32>,
    /// Binary that root runs.
    release: PathBuf,
    folder: tempfile::TempDir,
    parent: Option<Child>,
    instance: String,
    quiet: bool,
}

impl Cluster {
    /// Starts a cluster whose state outlives its processes: see [`Cluster::restart`].
    pub(crate) fn start() -> Self {
        Self::start_with(StateLifetime::Durable, None)
    }

    /// Starts a cluster that leaves nothing behind: `up --ephemeral`.
    pub(crate) fn ephemeral() -> Self {
        Self::start_with(StateLifetime::Ephemeral, None)
    }

    /// Starts a cluster as an ordinary user.
    pub(crate) fn start_as(user: u32) -> Self {
        Self::start_with(StateLifetime::Durable, Some(user))
    }

    /// Starts a durable cluster with a configuration file, whose settings may name paths in the cluster's folder.
    pub(crate) fn configured(settings: impl FnOnce(&Path) -> String) -> Self {
        Self::start_prepared(StateLifetime::Durable, None, |folder| write_settings(folder, &settings(folder)))
    }

    /// Starts an ephemeral cluster with a configuration file.
    pub(crate) fn ephemeral_with(settings: impl FnOnce(&Path) -> String) -> Self {
        Self::start_prepared(StateLifetime::Ephemeral, None, |folder| write_settings(folder, &settings(folder)))
    }

    /// Starts a durable cluster from another path of the binary, which later commands do not use.
    pub(crate) fn start_binary(binary: PathBuf) -> Self {
        let mut cluster = Self::prepare(StateLifetime::Durable, None, |_| {});
        cluster.release = binary;
        cluster.launch();
        cluster.release = BIREME.into();
        cluster
    }

    /// Replaces the configuration file for the next start.
    pub(crate) fn configure(&self, settings: &str) {
        write_settings(self.folder(), settings);
    }

    fn start_with(lifetime: StateLifetime, user: Option<u32>) -> Self {
        Self::start_prepared(lifetime, user, |_| {})
    }

    fn start_prepared(lifetime: StateLifetime, user: Option<u32>, prepare: impl FnOnce(&Path)) -> Self {
        let mut cluster = Self::prepare(lifetime, user, prepare);
        cluster.launch();
        cluster
    }

    fn prepare(lifetime: StateLifetime, user: Option<u32>, prepare: impl FnOnce(&Path)) -> Self {
        assert!(nix::unistd::geteuid().is_root(), "clusters with a node need root: run the tests as root");
        let folder = tempfile::Builder::new().prefix("bireme-test-").tempdir().unwrap();
        let user = user.or_else(rootless::user);
        let release = match lifetime {
            StateLifetime::Durable => first_release(),
            StateLifetime::Ephemeral => BIREME.into(),
        };
        let cluster = Self { lifetime, user, release, folder, parent: None, instance: String::new(), quiet: false };
        prepare(cluster.folder());
        if let Some(user) = user {
            // Another process copies it: a test that forks meanwhile would hold the copy open for writing, so it could not run.
            assert!(Command::new("cp").arg(BIREME).arg(cluster.folder().join("bireme")).status().unwrap().success());
            let owner = format!("{user}:{user}");
            assert!(Command::new("chown").args(["-R", &owner]).arg(cluster.folder()).status().unwrap().success());
        }
        cluster
    }

    /// Starts the processes and waits until they are ready.
    fn launch(&mut self) {
        let log = File::create(self.log()).unwrap();
        let mut up = self.bireme();
        up.args(["up", "--listen", "127.0.0.1:0", "--node-name", "node", "--kubeconfig"]).arg(self.kubeconfig());
        match self.lifetime {
            StateLifetime::Durable => up.arg("--data-dir").arg(self.data()),
            StateLifetime::Ephemeral => up.arg("--ephemeral"),
        };
        if rootless::user().is_some() {
            rootless::enter_host();
            up.args(rootless::flags());
        }
        let settings = self.folder().join(SETTINGS);
        if settings.exists() {
            up.arg("--config").arg(settings);
        }
        up.env("TMPDIR", self.folder.path()).env(leftovers::MARK, self.folder.path());
        self.parent = Some(up.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap());
        self.wait_until("the cluster is ready", LIMIT, |cluster| {
            if let Some(status) = cluster.parent.as_mut().unwrap().try_wait().unwrap() {
                cluster.fail(&format!("bireme up ended with {status}"));
            }
            fs::read_to_string(cluster.log()).unwrap().contains("ready in").then_some(())
        });
        let record = fs::read(self.data().join("place.json")).unwrap();
        let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
        record["instance"].as_str().unwrap().clone_into(&mut self.instance);
        self.enter_network();
    }

    /// Moves the calling thread to the node's network, if that is not the network of the machine.
    pub(crate) fn enter_network(&self) {
        if rootless::user().is_some() {
            rootless::enter_node(&self.data());
        }
    }

    /// A command of the binary. An ordinary user runs the copy in the folder, because the original may be out of reach.
    fn bireme(&self) -> Command {
        let mut command = Command::new("prlimit");
        command.arg(format!("--nofile={OPEN_FILES}:"));
        let Some(user) = self.user else {
            command.arg(&self.release);
            return command;
        };
        command.arg(self.folder().join("bireme"));
        command.uid(user).gid(user).env("HOME", self.folder()).current_dir(self.folder());
        command
    }

    /// Returns a kubectl in namespace `default`.
    pub(crate) fn kubectl(&self) -> Kubectl {
        Kubectl { kubeconfig: self.kubeconfig(), namespace: "default".into() }
    }

    /// Path of the admin kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.folder.path().join("kubeconfig")
    }

    /// A folder for files of the test, removed with the cluster.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Name of the instance, which is part of the names of its cgroups, interfaces and nftables tables.
    pub(crate) fn instance(&self) -> &str {
        &self.instance
    }

    /// Process id of `bireme up`.
    pub(crate) fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.parent.as_ref().expect("the cluster is stopped").id()).unwrap())
    }

    /// Stops the processes as Ctrl-C does; pods of a durable cluster keep running. Returns the log of `up`.
    pub(crate) fn stop(&mut self) -> String {
        self.end(Signal::SIGINT, true);
        fs::read_to_string(self.log()).unwrap()
    }

    /// Kills `bireme up` with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.end(Signal::SIGKILL, false);
    }

    /// Starts the processes again on the same data.
    pub(crate) fn restart(&mut self) {
        assert!(self.parent.is_none(), "stop or kill the cluster first");
        self.release = BIREME.into();
        self.launch();
    }

    /// Deletes the data directory of a stopped cluster, as somebody does who does not know `bireme down`. Mounted volumes
    /// resist that.
    pub(crate) fn delete_data(&mut self) {
        assert!(self.parent.is_none(), "stop the cluster first");
        drop(Command::new("rm").arg("-rf").arg(self.data()).output().unwrap());
        assert!(!self.data().join("place.json").exists());
        self.lifetime = StateLifetime::Ephemeral;
    }

    /// Waits until `bireme up` exits by itself; returns its exit code and its log.
    pub(crate) fn wait_for_exit(&mut self) -> (Option<i32>, String) {
        let status = self.wait_until("bireme up ends", LIMIT, |cluster| cluster.parent.as_mut()?.try_wait().unwrap());
        self.parent = None;
        (status.code(), fs::read_to_string(self.log()).unwrap())
    }

    fn end(&mut self, signal: Signal, orderly: bool) {
        kill(self.pid(), signal).unwrap();
        let status = wait::poll(LIMIT, || self.parent.as_mut().unwrap().try_wait().unwrap());
        let Some(status) = status else { self.fail(&format!("bireme up did not end within {LIMIT:?}")) };
        self.parent = None;
        if orderly && !status.success() {
            self.fail(&format!("bireme up ended with {status}"));
        }
    }

    /// Polls until there is a value, and returns it; fails with the logs after `limit`.
    #[track_caller]
    pub(crate) fn wait_until<T>(
        &mut self,
        condition: &str,
        limit: Duration,
        mut check: impl FnMut(&mut Self) -> Option<T>,
    ) -> T {
        match wait::poll(limit, || check(self)) {
            Some(value) => value,
            None => self.fail(&format!("not within {limit:?}: {condition}")),
        }
    }

    /// Fails the test, showing the logs.
    #[track_caller]
    pub(crate) fn fail(&mut self, reason: &str) -> ! {
        self.quiet = true;
        panic!("{reason}\n{}", self.logs())
    }

    /// The last lines of all logs, and the pods and Services if the cluster runs.
    pub(crate) fn logs(&self) -> String {
        let run = |arguments: &[&str]| format!("--- {}\n", self.kubectl().run(arguments));
        let pods = self
            .parent
            .is_some()
            .then(|| run(&["get", "pods,services", "--all-namespaces", "-o", "wide"]) + &run(&["describe", "pods"]));
        let files = [self.log(), self.data().join("server.log"), self.data().join("node.log")];
        let tail = |file: &PathBuf| {
            let text = fs::read(file)
                .map_or_else(|error| format!("({error})"), |bytes| String::from_utf8_lossy(&bytes).into());
            let lines: Vec<&str> = text.lines().collect();
            format!("--- end of {}\n{}\n", file.display(), lines[lines.len().saturating_sub(TAIL)..].join("\n"))
        };
        files.iter().map(tail).chain(pods).collect()
    }

    fn log(&self) -> PathBuf {
        self.folder.path().join("up.log")
    }

    /// Path of the data directory.
    pub(crate) fn data(&self) -> PathBuf {
        match self.lifetime {
            StateLifetime::Durable => self.folder.path().join("data"),
            StateLifetime::Ephemeral => {
                let id = self.parent.as_ref().map_or(0, Child::id);
                self.folder.path().join(format!("bireme-{id}"))
            }
        }
    }

    /// Stops the cluster and its pods, and checks that nothing is left.
    fn clean(&mut self) -> Result<(), String> {
        if rootless::user().is_some() {
            rootless::enter_host();
        }
        if let Some(mut parent) = self.parent.take() {
            kill(Pid::from_raw(i32::try_from(parent.id()).unwrap()), Signal::SIGINT)
                .map_err(|error| error.to_string())?;
            let status = wait::poll(LIMIT, || parent.try_wait().ok().flatten());
            if status.is_none() {
                parent.kill().and_then(|()| parent.wait()).map_err(|error| error.to_string())?;
                return Err(format!("bireme up did not end within {LIMIT:?}"));
            }
            if !status.is_some_and(|status| status.success()) {
                return Err(format!("bireme up ended with {status:?}"));
            }
        }
        if self.lifetime == StateLifetime::Durable {
            let down = self.bireme().args(["down", "--data-dir"]).arg(self.data()).output();
            let down = down.map_err(|error| error.to_string())?;
            if !down.status.success() {
                return Err(format!("bireme down: {}", String::from_utf8_lossy(&down.stderr)));
            }
        }
        // The janitor of an ephemeral cluster outlives its parent.
        wait::poll(LIMIT, || leftovers::find(&self.instance, self.folder.path()).is_empty().then_some(()))
            .ok_or_else(|| format!("left on the machine: {:#?}", leftovers::find(&self.instance, self.folder.path())))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let failing = std::thread::panicking();
        if failing && !self.quiet {
            eprintln!("{}", self.logs());
        }
        match self.clean() {
            Err(error) if failing => eprintln!("and then: {error}"),
            Err(error) => panic!("{error}\n{}", self.logs()),
            Ok(()) => {}
        }
    }
}
