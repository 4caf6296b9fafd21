//! A real PostgreSQL server on loopback, from the files that `cargo xtask setup` downloads.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::support::reserve_port;

/// Password of the superuser `app`.
pub(crate) const PASSWORD: &str = "open-sesame";

/// The server refuses to run as root.
const NOBODY: u32 = 65534;

/// `app` needs SCRAM. Of the users without a password, `encrypted` needs TLS and `plain` must not use it.
const ACCESS_RULES: &str = "\
    host all app 127.0.0.1/32 scram-sha-256\n\
    hostssl all encrypted 127.0.0.1/32 trust\n\
    hostnossl all plain 127.0.0.1/32 trust\n";

/// A server with the certificate that workers trust for `localhost`. It is stopped when dropped.
pub(crate) struct PostgresServer {
    pub(crate) port: u16,
    process: Option<Child>,
    dir: TempDir,
}

impl PostgresServer {
    /// Creates the database files, without starting the server.
    pub(crate) fn create() -> Self {
        let server = Self { port: reserve_port(), process: None, dir: TempDir::new().unwrap() };
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/postgresql/files.tar");
        let mut tar = Command::new("tar");
        // The C library must match the machine's loader.
        tar.args(["--extract", "--exclude=libc.so*", "--exclude=libm.so*", "--file"]).arg(archive);
        assert!(tar.current_dir(&server.dir).status().unwrap().success(), "run `cargo xtask setup`");
        chown(&server.dir, Some(NOBODY), Some(NOBODY)).unwrap();

        server.write("password", PASSWORD);
        let mut initdb = server.command("initdb");
        initdb.args(["--no-sync", "--no-locale", "--encoding=UTF8", "--username=app", "--pwfile=password", "data"]);
        let output = initdb.output().unwrap();
        assert!(output.status.success(), "{output:?}");

        let certificate = &crate::tls::certificate().0;
        server.write("data/server.crt", &certificate.cert.pem());
        server.write("data/server.key", &certificate.signing_key.serialize_pem());
        server.write("data/pg_hba.conf", ACCESS_RULES);
        server
    }

    /// Starts the server, without waiting for it.
    pub(crate) fn start(&mut self, tls: bool) {
        let mut postgres = self.command("postgres");
        postgres.args(["-D", "data", "-h", "127.0.0.1", "-p", &self.port.to_string(), "-k", "", "-F"]);
        postgres.args(["--jit=off", "--shared_buffers=8MB", "--autovacuum=off", "--timezone=<+05>-05"]);
        postgres.arg(format!("--ssl={tls}")).stderr(File::create(self.dir.path().join("log")).unwrap());
        self.process = Some(postgres.spawn().unwrap());
    }

    /// Stops the server, which closes all sessions.
    pub(crate) fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            kill(Pid::from_raw(process.id().cast_signed()), Signal::SIGINT).unwrap();
            process.wait().unwrap();
        }
    }

    /// Returns the URL for the superuser.
    pub(crate) fn url(&self, host: &str, options: &str) -> String {
        format!("postgres://app:{PASSWORD}@{host}:{}/postgres?{options}", self.port)
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.dir.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        chown(&path, Some(NOBODY), Some(NOBODY)).unwrap();
    }

    fn command(&self, program: &str) -> Command {
        let root = self.dir.path();
        let version = fs::read_dir(root.join("usr/lib/postgresql")).unwrap().next().unwrap().unwrap().path();
        let libraries: [PathBuf; 2] =
            ["lib", "usr/lib"].map(|dir| root.join(dir).join(format!("{}-linux-gnu", std::env::consts::ARCH)));
        let mut command = Command::new(version.join("bin").join(program));
        command.env_clear().env("LD_LIBRARY_PATH", std::env::join_paths(libraries).unwrap());
        command.current_dir(root).uid(NOBODY).gid(NOBODY);
        command
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        self.stop();
        if std::thread::panicking() {
            println!("{}", fs::read_to_string(self.dir.path().join("log")).unwrap_or_default());
        }
    }
}
