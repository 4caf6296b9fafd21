//! `wasm run --watch`: rebuilds a project and restarts its program whenever a file changes.
//!
//! The program runs in a child process with the same arguments, because a worker needs a process of its own.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use cli::arguments::Run;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wasm::Digest;

/// Environment variable that is set in the child, which must run the program instead of watching it.
const CHILD: &str = "BIREME_WASM_WATCHED";

/// Maximum time for the program to finish its requests before a restart.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum number of watched files.
const MAX_FILES: usize = 20_000;

/// Directories with the output or the dependencies of builds. Hidden ones are skipped too.
const SKIPPED: [&str; 6] = ["__pycache__", "build", "dist", "node_modules", "target", "venv"];

/// The watched files, with the times of their last modification and the digests of their contents.
type Snapshot = BTreeMap<PathBuf, (SystemTime, Digest)>;

/// Whether this process is the child of a watching one. If so, it ends with its parent from now on.
pub(super) fn is_child() -> bool {
    let is_child = std::env::var_os(CHILD).is_some();
    if is_child {
        // It fails only for an invalid signal.
        nix::sys::prctl::set_pdeathsig(Signal::SIGKILL).unwrap_or_default();
    }
    is_child
}

/// Watches until the process is interrupted. After a failed build, the previous program keeps running.
pub(super) fn run(options: &Run) -> anyhow::Result<ExitCode> {
    let path = Path::new(&options.artifact).canonicalize();
    let path =
        path.with_context(|| format!("--watch needs a project directory or a file, not {}", options.artifact))?;
    let root = path.parent().filter(|_| path.ends_with("spin.toml")).unwrap_or(&path);
    let exe = std::env::current_exe().context("cannot find the running binary")?;
    let store = options.store_dir.as_ref().and_then(|dir| std::path::absolute(dir).ok());
    let (mut watcher, mut program) = (Watcher::new(vec![root.to_owned()], store)?, None);
    loop {
        let build = || Command::new(&exe).args(["wasm", "build"]).arg(root).stdout(io::stderr()).status();
        if root.is_file() || build().context("cannot start the build")?.success() {
            program.take().map_or(Ok(()), stop).context("cannot stop the program")?;
            let child = Command::new(&exe).args(std::env::args_os().skip(1)).env(CHILD, "1").spawn();
            program = Some(child.context("cannot start the program")?);
        } else {
            cli::output::note("the build failed; waiting for changes");
        }

        let changed = loop {
            std::thread::sleep(Watcher::POLL_INTERVAL);
            if let Some(changed) = watcher.poll()? {
                break changed;
            }
        };
        cli::output::note(&format!("{} changed", changed.display()));
    }
}

/// The source files of a project, which are checked for changes.
#[derive(Debug)]
pub struct Watcher {
    roots: Vec<PathBuf>,
    /// A directory that the program writes to.
    store: Option<PathBuf>,
    files: Snapshot,
}

impl Watcher {
    /// Interval between checks of the files.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

    /// Starts to watch the files below `roots`, except those of the default store in `store`.
    pub fn new(roots: Vec<PathBuf>, store: Option<PathBuf>) -> anyhow::Result<Self> {
        let mut watcher = Self { roots, store, files: Snapshot::new() };
        watcher.poll()?;
        Ok(watcher)
    }

    /// Returns a file that has changed since the last call, which includes edits during a build.
    pub fn poll(&mut self) -> anyhow::Result<Option<PathBuf>> {
        let mut current = Snapshot::new();
        for root in &self.roots {
            let scanned = scan(root, self.store.as_deref(), &self.files, &mut current);
            scanned.with_context(|| format!("cannot watch {}", root.display()))?;
        }

        let changed = first_difference(&self.files, &current).cloned();
        self.files = current;
        Ok(changed)
    }
}

/// Adds the files at and below `path` to `files`. A file whose time has not changed is not read again.
fn scan(path: &Path, store: Option<&Path>, previous: &Snapshot, files: &mut Snapshot) -> io::Result<()> {
    if files.len() >= MAX_FILES {
        return Err(io::Error::other(format!("it has more than {MAX_FILES} files")));
    }

    // Editors and builds remove files at any time.
    let Ok(metadata) = path.metadata() else { return Ok(()) };
    if metadata.is_file() {
        let modified = metadata.modified()?;
        let known = previous.get(path).filter(|(time, _)| *time == modified).map(|(_, digest)| *digest);
        let digest = known.or_else(|| std::fs::read(path).ok().map(|bytes| Digest::of(&bytes)));
        files.extend(digest.map(|digest| (path.to_owned(), (modified, digest))));
        return Ok(());
    }

    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        let is_output = SKIPPED.contains(&name.as_str()) || name.ends_with(".wasm") || Some(path.as_path()) == store;
        // A link to a directory could form a cycle.
        let is_linked_directory = path.is_symlink() && path.is_dir();
        if !(is_output || is_linked_directory || name.starts_with('.') || name.ends_with('~')) {
            scan(&path, store, previous, files)?;
        }
    }
    Ok(())
}

/// Returns a file that was added, removed or given other content. Builds rewrite some files with the same content.
fn first_difference<'a>(old: &'a Snapshot, new: &'a Snapshot) -> Option<&'a PathBuf> {
    let digest = |files: &Snapshot, path: &PathBuf| files.get(path).map(|(_, digest)| *digest);
    new.keys().chain(old.keys()).find(|path| digest(old, path) != digest(new, path))
}

fn stop(mut program: Child) -> io::Result<()> {
    kill(Pid::from_raw(program.id().cast_signed()), Signal::SIGTERM)?;
    let deadline = Instant::now() + STOP_TIMEOUT;
    while Instant::now() < deadline && program.try_wait()?.is_none() {
        std::thread::sleep(STOP_POLL_INTERVAL);
    }
    program.kill()?;
    program.wait().map(drop)
}
