//! The worker role, and the tests' side of it.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Gid, Pid, Uid, setresgid, setresuid};
use wasm::{Link, PreloadedEngines, Program, SpinProgram, WorkerExit, WorkerSpec};

/// First argument of this executable in the worker role.
pub(crate) const ROLE: &str = "worker";

/// First argument of a guest that is a Spin application. The second is the application in JSON.
pub(crate) const SPIN: &str = "spin";

/// Printed once the worker is ready.
const READY: &str = "READY";

/// Printed before the worker's exit status in JSON.
const EXIT: &str = "EXIT ";

/// Longest wait for anything a worker does.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Main function of the role: `worker <spec as JSON> <uid>` with the compiled code as standard input, or
/// `worker <spec as JSON> <uid> <code>` with a link there.
pub(crate) fn role_main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let spec: WorkerSpec = serde_json::from_str(&arguments[0]).unwrap();
    let preloaded = PreloadedEngines::new().unwrap();
    assert_eq!(std::fs::read_dir("/proc/self/task").unwrap().count(), 1, "preloading starts no thread");
    let stdin = std::io::stdin().as_fd().try_clone_to_owned().unwrap();
    let (code, link) = match arguments.get(2) {
        Some(path) => (File::open(path).unwrap(), Some(Arc::new(Link::from(stdin)))),
        None => (File::from(stdin), None),
    };
    let user: u32 = arguments[1].parse().unwrap();
    if user != 0 {
        setresgid(Gid::from_raw(user), Gid::from_raw(user), Gid::from_raw(user)).unwrap();
        setresuid(Uid::from_raw(user), Uid::from_raw(user), Uid::from_raw(user)).unwrap();
    }
    let code = match &spec.args[..] {
        [name, application] if name == SPIN => {
            let application = serde_json::from_str(application).unwrap();
            Program::Spin(Box::new(SpinProgram { application, code: vec![code], files: None }))
        }
        _ => code.into(),
    };
    let exit = wasm::worker::run(&preloaded, spec, code, link, Box::new(|| println!("{READY}")));
    println!("{EXIT}{}", serde_json::to_string(&exit).unwrap());
    std::io::stdout().flush().unwrap();
    ExitCode::from(u8::try_from(exit.code).unwrap())
}

/// A running worker, killed when dropped.
pub(crate) struct Worker {
    child: Child,
    stdout: Stream,
    stderr: Stream,
}

/// Output of a worker so far.
struct Stream {
    text: Arc<Mutex<String>>,
    reader: Option<JoinHandle<()>>,
}

impl Stream {
    fn of(source: impl Read + Send + 'static) -> Self {
        let text = Arc::new(Mutex::new(String::new()));
        let target = Arc::clone(&text);
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(source).lines() {
                let mut text = target.lock().unwrap();
                text.push_str(&line.unwrap());
                text.push('\n');
            }
        });
        Self { text, reader: Some(reader) }
    }

    fn text(&self) -> String {
        self.text.lock().unwrap().clone()
    }

    fn collect(&mut self) -> String {
        if let Some(reader) = self.reader.take() {
            reader.join().unwrap();
        }
        self.text()
    }
}

/// Exit status and output of a worker.
pub(crate) struct FinishedWorker {
    pub(crate) exit: WorkerExit,
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Worker {
    /// Returns the number of voluntary context switches of all its threads.
    pub(crate) fn context_switches(&self) -> u64 {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).unwrap();
        let context_switches = tasks.map(|task| {
            let status = std::fs::read_to_string(task.unwrap().path().join("status")).unwrap();
            let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")).unwrap();
            line.trim().parse::<u64>().unwrap()
        });
        context_switches.sum()
    }

    pub(crate) fn threads_named(&self, name: &str) -> usize {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).unwrap();
        let names = tasks.filter_map(|task| std::fs::read_to_string(task.unwrap().path().join("comm")).ok());
        names.filter(|comm| comm.trim_end() == name).count()
    }

    /// Returns the number of minor page faults so far.
    pub(crate) fn page_faults(&self) -> u64 {
        self.stat(10)
    }

    /// Returns the size of its address space in bytes.
    pub(crate) fn address_space(&self) -> u64 {
        self.stat(23)
    }

    /// Returns a field of `/proc/PID/stat`, numbered as in proc(5).
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    fn stat(&self, field: usize) -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(field - 3).unwrap().parse().unwrap()
    }

    /// Starts a worker as root, without waiting for it.
    pub(crate) fn start(spec: &WorkerSpec, code: File) -> Self {
        Self::start_as(0, spec, code)
    }

    pub(crate) fn start_as(user: u32, spec: &WorkerSpec, code: File) -> Self {
        Self::spawn(&[&serde_json::to_string(spec).unwrap(), &user.to_string()], code.into())
    }

    /// Starts a worker with a link for calls, and waits until it is ready.
    pub(crate) fn start_with_link(spec: &WorkerSpec, code: &File) -> (Self, Link) {
        let (parent_link, worker_link) = Link::pair().unwrap();
        let path = format!("/proc/{}/fd/{}", std::process::id(), code.as_raw_fd());
        let worker = Self::spawn(&[&serde_json::to_string(spec).unwrap(), "0", &path], worker_link.into());
        (worker.wait_ready(), parent_link)
    }

    fn spawn(arguments: &[&str], stdin: OwnedFd) -> Self {
        let mut child = Command::new(crate::support::exe())
            .arg(ROLE)
            .args(arguments)
            .env("SSL_CERT_FILE", crate::tls::authority())
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = Stream::of(child.stdout.take().unwrap());
        let stderr = Stream::of(child.stderr.take().unwrap());
        Self { child, stdout, stderr }
    }

    /// Waits until it is ready.
    pub(crate) fn wait_ready(self) -> Self {
        self.wait_for("readiness", |worker| worker.stdout.text().contains(READY));
        self
    }

    /// Waits for a text on standard error.
    pub(crate) fn wait_for_stderr(&self, text: &str) {
        self.wait_for(text, |worker| worker.stderr.text().contains(text));
    }

    pub(crate) fn terminate(&self) {
        self.signal(Signal::SIGTERM);
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.child.id()).unwrap()), signal).unwrap();
    }

    /// Waits for its exit.
    pub(crate) fn wait_exit(mut self) -> FinishedWorker {
        let deadline = Instant::now() + TIMEOUT;
        let status = loop {
            match self.child.try_wait().unwrap() {
                Some(status) => break status,
                None => {
                    assert!(Instant::now() < deadline, "the worker does not exit; it wrote: {}", self.stderr.text());
                }
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        let stdout = self.stdout.collect();
        let stderr = self.stderr.collect();
        let (stdout, exit) = stdout.rsplit_once(EXIT).unwrap_or_else(|| panic!("no exit in {stdout:?}; {stderr}"));
        let exit = serde_json::from_str(exit).unwrap();
        FinishedWorker { exit, status, stdout: stdout.replace(&format!("{READY}\n"), ""), stderr }
    }

    fn wait_for(&self, description: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(self) {
            let stdout = self.stdout.text();
            assert!(
                Instant::now() < deadline && !stdout.contains(EXIT),
                "waited for {description}; the worker wrote {stdout:?} and {:?}",
                self.stderr.text()
            );
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Only a failed test leaves it running.
        if let Ok(None) = self.child.try_wait() {
            self.child.kill().unwrap();
            self.child.wait().unwrap();
        }
    }
}
