//! Finds and executes a container's command.

use std::convert::Infallible;
use std::ffi::{CString, OsStr};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{AccessFlags, access, execve};

use super::error::errno_of;
use super::identity::ProcessIdentity;
use super::{LaunchError, Process, Stdio, architecture};

/// Search path if neither pod nor image set `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Device and inode of a file, which identify it under any name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileId(u64, u64);

impl FileId {
    /// Returns the id of the running program.
    pub(super) fn of_own_program() -> Result<Self, LaunchError> {
        let metadata = fs::metadata("/proc/self/exe")
            .map_err(|e| LaunchError::system("read the node's own program")(errno_of(&e)))?;
        Ok(Self(metadata.dev(), metadata.ino()))
    }
}

/// A command, prepared for `execve`.
#[derive(Debug)]
pub(super) struct Command {
    program: String,
    arguments: Vec<CString>,
    environment: Vec<(String, String)>,
    own_program: FileId,
}

impl Command {
    pub(super) fn new(process: &Process) -> Result<Self, LaunchError> {
        let program = process.command.first().filter(|name| !name.is_empty()).ok_or(LaunchError::NoCommand)?.clone();
        let arguments =
            process.command.iter().map(|arg| c_string("an argument", arg.as_str())).collect::<Result<_, _>>()?;
        let mut environment: Vec<(String, String)> = Vec::with_capacity(process.env.len() + 3);
        for (name, value) in &process.env {
            match environment.iter_mut().find(|(known, _)| known == name) {
                Some(entry) => entry.1.clone_from(value),
                None => environment.push((name.clone(), value.clone())),
            }
        }
        let mut command = Self { program, arguments, environment, own_program: FileId::of_own_program()? };
        command.set_default("PATH", DEFAULT_PATH);
        if matches!(process.stdio, Stdio::Terminal) {
            command.set_default("TERM", "xterm");
        }
        Ok(command)
    }

    /// Sets `HOME`, which comes from the container's user database, unless the environment has it.
    pub(super) fn set_home(&mut self, identity: &ProcessIdentity) {
        self.set_default("HOME", &identity.home);
    }

    fn set_default(&mut self, name: &str, value: &str) {
        if !self.environment.iter().any(|(known, _)| known == name) {
            self.environment.push((name.to_owned(), value.to_owned()));
        }
    }

    /// Finds the executable as the current user sees it. Must run inside the container.
    pub(super) fn find(&self) -> Result<Executable, LaunchError> {
        let path = if self.program.contains('/') {
            let path = PathBuf::from(&self.program);
            check_executable(&path).map_err(|source| self.exec_error(source))?;
            path
        } else {
            self.search()?
        };
        let metadata = fs::metadata(&path).map_err(|error| self.exec_error(errno_of(&error)))?;
        if FileId(metadata.dev(), metadata.ino()) == self.own_program {
            return Err(LaunchError::OwnBinary(self.program.clone()));
        }
        let entries =
            self.environment.iter().map(|(name, value)| c_string("an environment variable", format!("{name}={value}")));
        Ok(Executable {
            program: self.program.clone(),
            path: c_string("the command", path.to_string_lossy().as_ref())?,
            arguments: self.arguments.clone(),
            environment: entries.collect::<Result<_, _>>()?,
        })
    }

    /// Returns the first executable file in `$PATH`. A permission error is returned only if there is none.
    fn search(&self) -> Result<PathBuf, LaunchError> {
        let path = self.environment.iter().find(|(name, _)| name == "PATH").map_or("", |(_, value)| value);
        let mut refused = None;
        for dir in path.split(':').map(|dir| if dir.is_empty() { "." } else { dir }) {
            let candidate = Path::new(dir).join(&self.program);
            match check_executable(&candidate) {
                Ok(()) => return Ok(candidate),
                Err(Errno::EACCES) => refused = Some(Errno::EACCES),
                Err(_) => {}
            }
        }
        Err(refused.map_or_else(|| LaunchError::NotInPath(self.program.clone()), |source| self.exec_error(source)))
    }

    fn exec_error(&self, source: Errno) -> LaunchError {
        LaunchError::Exec { command: self.program.clone(), source }
    }
}

/// An executable file and its strings for `execve`.
#[derive(Debug)]
pub(super) struct Executable {
    program: String,
    path: CString,
    arguments: Vec<CString>,
    environment: Vec<CString>,
}

impl Executable {
    /// Replaces this process by the program; returns only on failure.
    pub(super) fn execute(&self) -> Result<Infallible, LaunchError> {
        let Err(source) = execve(&self.path, &self.arguments, &self.environment);

        let command = self.program.clone();
        let path = Path::new(OsStr::from_bytes(self.path.as_bytes()));
        match (source == Errno::ENOEXEC).then(|| architecture::foreign(path)).flatten() {
            Some(architecture) => Err(LaunchError::Architecture { command, architecture: architecture.to_owned() }),
            None => Err(LaunchError::Exec { command, source }),
        }
    }
}

fn check_executable(path: &Path) -> Result<(), Errno> {
    let metadata = fs::metadata(path).map_err(|error| errno_of(&error))?;
    if metadata.is_dir() {
        return Err(Errno::EISDIR);
    }
    access(path, AccessFlags::X_OK)
}

fn c_string(what: &str, text: impl Into<Vec<u8>>) -> Result<CString, LaunchError> {
    CString::new(text).map_err(|_| LaunchError::Nul(what.to_owned()))
}
