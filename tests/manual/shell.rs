//! A bash session that keeps its directory, variables and jobs from one command to the next, as a terminal does.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::support::kernel::Process;
use crate::support::wait::{self, LIMIT};
use crate::support::{BIREME, kubectl, leftovers, rootless};

/// A session with `bireme` and `kubectl` in its `PATH`. Dropping it stops everything that it started.
#[derive(Debug)]
pub(super) struct Shell {
    bash: Child,
    /// Number of commands so far. Each has its own output file, because a background job keeps writing to it.
    commands: usize,
    /// Home and temporary directory of the session.
    home: tempfile::TempDir,
}

impl Shell {
    /// Starts bash in an empty directory, in the network namespace of the calling thread.
    pub(super) fn start() -> Self {
        let home = tempfile::Builder::new().prefix("bireme-test-").tempdir().unwrap();
        let programs = home.path().join("bin");
        fs::create_dir(&programs).unwrap();
        let mut bash = Command::new("bash");
        if let Some(user) = rootless::user() {
            // The originals may be out of the user's reach.
            assert!(Command::new("cp").arg(BIREME).arg(kubectl::program()).arg(&programs).status().unwrap().success());
            chown(home.path(), Some(user), Some(user)).unwrap();
            bash.uid(user).gid(user);
        } else {
            symlink(BIREME, programs.join("bireme")).unwrap();
            symlink(kubectl::program(), programs.join("kubectl")).unwrap();
        }

        bash.env_clear().env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
        bash.envs(["HOME", "TMPDIR", leftovers::MARK].map(|name| (name, home.path()))).envs(kubectl::GO_SETTINGS);
        let bash = bash.current_dir(home.path()).process_group(0).stdin(Stdio::piped()).spawn().unwrap();

        // If the test is killed, bash reads the end of its input, and must not leave a cluster behind.
        let mut shell = Self { bash, commands: 0, home };
        shell.send("trap 'kill $(jobs -p) 2>/dev/null' EXIT");
        shell
    }

    /// Runs a command, and returns whether it succeeded within [`LIMIT`].
    pub(super) fn run(&mut self, command: &str) -> bool {
        self.commands += 1;
        let [script, output, status] = ["sh", "output", "status"].map(|extension| self.file(extension));
        fs::write(&script, command).unwrap();
        self.send(&format!("source {script:?} </dev/null >{output:?} 2>&1; echo $? >{status:?}"));

        let status = wait::poll(LIMIT, || fs::read_to_string(&status).ok().filter(|text| text.ends_with('\n')));
        status.is_some_and(|status| status == "0\n")
    }

    /// Standard output and standard error of the last command, so far.
    pub(super) fn output(&self) -> String {
        fs::read_to_string(self.file("output")).unwrap_or_default()
    }

    /// Writes a file, relative to the session's current directory.
    pub(super) fn save(&self, name: &str, text: &str) {
        let file = Path::new(&format!("/proc/{}/cwd", self.bash.id())).join(name);
        fs::write(&file, text).unwrap();
        chown(file, rootless::user(), rootless::user()).unwrap();
    }

    /// Copies a directory into the session's current directory.
    pub(super) fn copy_directory(&self, directory: &Path) {
        let current = format!("/proc/{}/cwd/", self.bash.id());
        assert!(Command::new("cp").arg("--recursive").arg(directory).arg(&current).status().unwrap().success());
        if let Some(user) = rootless::user() {
            let copy = Path::new(&current).join(directory.file_name().unwrap());
            assert!(
                Command::new("chown").arg("--recursive").arg(user.to_string()).arg(copy).status().unwrap().success()
            );
        }
    }

    /// Waits until only bash itself is running. Returns the command lines of other processes that remain.
    pub(super) fn remaining_processes(&self) -> Vec<String> {
        let others = || {
            let all = leftovers::processes(self.home.path().to_str().unwrap());
            let others = all.into_iter().filter(|process| process.0 != self.pid().as_raw());
            others.map(Process::command).collect::<Vec<_>>()
        };
        wait::poll(LIMIT, || Some(others()).filter(Vec::is_empty)).unwrap_or_else(others)
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.bash.id()).unwrap())
    }

    fn send(&mut self, line: &str) {
        writeln!(self.bash.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.home.path().join(format!(".command-{}.{extension}", self.commands))
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // An ephemeral cluster removes itself after any signal, but needs its directory until it has done so.
        killpg(self.pid(), Signal::SIGKILL).unwrap_or_default();
        drop(self.bash.wait());
        self.remaining_processes();
    }
}
