//! Redis, NATS and PostgreSQL on their usual ports, in the network namespace of a testbed.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::support::testbed::GATEWAY;
use crate::support::tool;
use crate::support::wait::{self, LIMIT};

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;

/// A running server, which is stopped on drop.
pub(super) struct Server {
    process: Child,
    _dir: TempDir,
}

impl Server {
    pub(super) fn redis() -> Self {
        let program = tool("redis/redis-server");
        let mut command = Command::new(&program);
        command.args(["--protected-mode", "no", "--save", ""]).env("LD_LIBRARY_PATH", program.parent().unwrap());
        Self::start(&mut command, TempDir::new().unwrap(), 6379)
    }

    pub(super) fn nats() -> Self {
        Self::start(&mut Command::new(tool("nats/nats-server")), TempDir::new().unwrap(), 4222)
    }

    /// Starts a server that trusts the user `app`.
    pub(super) fn postgres() -> Self {
        let dir = TempDir::new().unwrap();
        let root = dir.path().to_owned();
        let mut tar = Command::new("tar");
        // The C library must match the machine's loader.
        tar.args(["--extract", "--exclude=libc.so*", "--exclude=libm.so*", "--file"]).arg(tool("postgresql/files.tar"));
        assert!(tar.current_dir(&root).status().unwrap().success());
        chown(&root, Some(NOBODY), Some(NOBODY)).unwrap();

        let version = fs::read_dir(root.join("usr/lib/postgresql")).unwrap().next().unwrap().unwrap().path();
        let libraries =
            format!("{0}/lib/{1}-linux-gnu:{0}/usr/lib/{1}-linux-gnu", root.display(), std::env::consts::ARCH);
        let command = |program: &str, arguments: &str| {
            let mut command = Command::new(version.join("bin").join(program));
            command.args(arguments.split(' ')).env_clear().env("LD_LIBRARY_PATH", &libraries);
            command.current_dir(&root).uid(NOBODY).gid(NOBODY);
            command
        };
        let created = command("initdb", "--no-sync --no-locale --encoding=UTF8 --username=app data").output().unwrap();
        assert!(created.status.success(), "{created:?}");
        let mut rules = fs::File::options().append(true).open(root.join("data/pg_hba.conf")).unwrap();
        writeln!(rules, "host all app all trust").unwrap();

        Self::start(&mut command("postgres", "-D data -h * -F --jit=off --unix_socket_directories="), dir, 5432)
    }

    fn start(command: &mut Command, dir: TempDir, port: u16) -> Self {
        let process = command.current_dir(&dir).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let server = Self { process, _dir: dir };
        assert!(
            wait::poll(LIMIT, || TcpStream::connect((GATEWAY, port)).ok()).is_some(),
            "{command:?} does not listen"
        );
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Unlike SIGKILL, it also ends the child processes of PostgreSQL.
        kill(Pid::from_raw(self.process.id().cast_signed()), Signal::SIGINT).unwrap();
        self.process.wait().unwrap();
    }
}
