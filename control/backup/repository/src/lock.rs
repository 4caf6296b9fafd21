//! restic's locks: files in `locks/`, of which there are any number of shared ones, or one exclusive one.

use std::fmt;
use std::fs;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use nix::errno::Errno;
use nix::unistd::{self, Pid, User};
use parking_lot::Mutex;
use rustic_core::Id;
use serde::{Deserialize, Serialize};

use crate::backend::{Backend, LISTINGS_MAX, if_present, lock};
use crate::cipher::{Cipher, hash};
use crate::{RepositoryError, Result, Storage, sys};

const DIRECTORY: &str = "locks";
/// Age at which restic considers a lock stale.
const STALE_AGE: SignedDuration = SignedDuration::from_mins(30);
/// Maximum wait for the deletion of the lock when a repository is closed.
const RELEASE_WAIT: Duration = Duration::from_secs(30);

/// The intervals of the locking protocol.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// Delay between writing a lock and looking for others, in which the storage's listings catch up.
    pub settle: Duration,
    /// Average delay between two attempts.
    pub retry: Duration,
    /// Maximum wait for a conflicting lock.
    pub wait: Duration,
    /// Interval between refreshes. It is a fifth of restic's, so that a failed one is soon repeated.
    pub refresh: Duration,
    /// Age at which the holder gives up its lock. The margin to the stale age allows for different clocks.
    pub lifetime: Duration,
    /// Time after which a key without a configuration counts as left by an interrupted creation.
    pub creation: Duration,
}

impl Timing {
    pub(crate) const DEFAULT: Self = Self {
        settle: Duration::from_millis(200),
        retry: Duration::from_secs(1),
        wait: Duration::from_secs(10 * 60),
        refresh: Duration::from_secs(60),
        lifetime: Duration::from_secs(22 * 60 + 30),
        creation: Duration::from_secs(5),
    };

    /// Returns a random delay, so that two commands do not collide again.
    pub(crate) fn retry_delay(&self) -> Duration {
        self.retry.mul_f64(0.5 + rand::random::<f64>())
    }
}

/// The time until which this process may change the repository. It follows the wall clock, which also runs during a suspend.
#[derive(Debug, Default)]
pub(crate) struct Lease(AtomicI64);

impl Lease {
    pub(crate) fn is_valid(&self) -> bool {
        Timestamp::now().as_millisecond() < self.0.load(Ordering::SeqCst)
    }

    pub(crate) fn extend_to(&self, end: Timestamp) {
        self.0.store(end.as_millisecond(), Ordering::SeqCst);
    }

    fn revoke(&self) {
        self.0.store(0, Ordering::SeqCst);
    }
}

/// The kind of a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Allows reading, and adding data.
    #[default]
    Shared,
    /// Also allows removing data.
    Exclusive,
}

/// The content of a lock file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LockFile {
    pub time: String,
    pub exclusive: bool,
    pub hostname: String,
    pub username: String,
    pub pid: i32,
    pub uid: u32,
    pub gid: u32,
    /// The machine and the PID namespace, because containers and other machines can have the same hostname. Only Bireme
    /// writes this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bireme_scope: Option<String>,
}

impl LockFile {
    /// Describes this process.
    pub(crate) fn own() -> Self {
        let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
        let namespace = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
        let scope = hash(format!("{machine}{}", namespace.display()).as_bytes());
        Self {
            time: Timestamp::now().to_string(),
            exclusive: false,
            hostname: unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned(),
            username: User::from_uid(unistd::getuid()).ok().flatten().map(|user| user.name).unwrap_or_default(),
            pid: unistd::getpid().as_raw(),
            uid: unistd::getuid().as_raw(),
            gid: unistd::getgid().as_raw(),
            bireme_scope: Some(scope.to_hex().as_str().to_owned()),
        }
    }

    /// Whether the lock is too old, or its process on this machine has exited.
    fn is_stale(&self, own: &Self) -> bool {
        let is_old = self.time.parse::<Timestamp>().is_ok_and(|time| Timestamp::now().duration_since(time) > STALE_AGE);
        let is_local =
            self.hostname == own.hostname && (self.bireme_scope.is_none() || self.bireme_scope == own.bireme_scope);
        is_old
            || (is_local && self.pid > 0 && nix::sys::signal::kill(Pid::from_raw(self.pid), None) == Err(Errno::ESRCH))
    }
}

/// A lock of another process.
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    name: String,
    /// `None` if the file is damaged. It then counts as a shared lock, so that it stops pruning but not backups.
    file: Option<LockFile>,
}

impl Holder {
    pub(crate) fn is_bireme(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.bireme_scope.is_some())
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(LockFile { pid, username, hostname, time, .. }) = &self.file else {
            return write!(f, "an unknown process, whose file {} is damaged and can be deleted", self.name);
        };
        let program = if self.is_bireme() { "bireme" } else { "restic" };
        let time = time.parse::<Timestamp>().map_or_else(|_| time.clone(), |time| format!("{time:.0}"));
        write!(f, "{program} (PID {pid} of {username} on {hostname}, last active at {time})")
    }
}

#[derive(Debug, Default)]
struct LockState {
    mode: Mode,
    /// Name of the lock file.
    current: Option<String>,
    /// Names of this process's earlier files that may still exist.
    obsolete: Vec<String>,
    /// Names of the damaged lock files.
    damaged: Vec<String>,
}

/// The part of a [`Lock`] that its thread shares.
#[derive(Debug)]
struct LockFiles {
    storage: Arc<dyn Storage>,
    lease: Arc<Lease>,
    cipher: Cipher,
    timing: Timing,
    own: LockFile,
    state: Mutex<LockState>,
}

impl LockFiles {
    /// Returns a live lock that conflicts with one of this mode, preferably not one of Bireme. Deletes stale locks.
    fn find_conflict(&self, state: &mut LockState, mode: Mode) -> io::Result<Option<Holder>> {
        for _ in 0..LISTINGS_MAX {
            let (mut conflicts, mut has_vanished) = (Vec::new(), false);
            state.damaged.clear();
            for (name, size) in self.storage.list(DIRECTORY)? {
                let is_lock =
                    name.split_once('/').is_some_and(|(dir, id)| dir == DIRECTORY && id.parse::<Id>().is_ok());
                let is_own = state.current.as_ref() == Some(&name) || state.obsolete.contains(&name);
                // Like restic, ignore the empty file that an interrupted upload can leave.
                if !is_lock || is_own || size == 0 {
                    continue;
                }
                let Some(content) = if_present(self.storage.read(&name, None))? else {
                    has_vanished = true;
                    continue;
                };

                let holder = Holder { name, file: self.cipher.decode(&content) };
                let is_conflict = mode == Mode::Exclusive || holder.file.as_ref().is_some_and(|file| file.exclusive);
                state.damaged.extend(holder.file.is_none().then(|| holder.name.clone()));
                if !holder.file.as_ref().is_some_and(|file| file.is_stale(&self.own)) {
                    conflicts.extend(is_conflict.then_some(holder));
                } else if is_conflict || holder.is_bireme() {
                    // A holder that was only suspended learns from the missing file that it must not continue.
                    self.storage.remove(&holder.name)?;
                }
            }

            // A refresh replaces a lock with one that the listing may lack.
            if !has_vanished || !conflicts.is_empty() {
                return Ok(conflicts.into_iter().min_by_key(Holder::is_bireme));
            }
        }
        Err(io::Error::other(format!("the locks of {} keep vanishing before they are read", self.storage.location())))
    }

    /// Writes a new lock file, and deletes the previous one. If another process has deleted that, the lock is lost.
    fn replace(&self, state: &mut LockState, mode: Mode) -> Result<()> {
        let now = Timestamp::now();
        let file = LockFile { time: now.to_string(), exclusive: mode == Mode::Exclusive, ..self.own.clone() };
        let content = self.cipher.encode(&file)?;
        let name = format!("{DIRECTORY}/{}", hash(&content).to_hex().as_str());

        let written = self.storage.write(&name, content).map_err(RepositoryError::from);
        let written = written.and_then(|()| if state.current.is_some() { self.confirm(state) } else { Ok(()) });
        if written.is_ok() {
            let previous = state.current.replace(name);
            state.obsolete.extend(previous);
            state.mode = mode;
            self.lease.extend_to(now.checked_add(self.timing.lifetime).unwrap_or(now));
        } else {
            state.obsolete.push(name);
        }
        self.remove_obsolete(state);
        written
    }

    fn confirm(&self, state: &LockState) -> Result<()> {
        let exists = match &state.current {
            Some(name) => if_present(self.storage.read(name, None))?.is_some(),
            None => false,
        };
        if exists && self.lease.is_valid() {
            return Ok(());
        }
        self.lease.revoke();
        Err(RepositoryError::LockLost(self.storage.location()))
    }

    /// A file that cannot be deleted is tried again later, and becomes stale in the end.
    fn remove_obsolete(&self, state: &mut LockState) {
        state.obsolete.retain(|name| self.storage.remove(name).is_err());
    }

    fn release(&self, state: &mut LockState) {
        self.lease.revoke();
        let current = state.current.take();
        state.obsolete.extend(current);
        self.remove_obsolete(state);
    }

    /// Takes the lock, or changes its mode. Returns the holder of a conflicting one instead, and then changes nothing.
    fn try_acquire(&self, state: &mut LockState, mode: Mode) -> Result<Option<Holder>> {
        if let Some(holder) = self.find_conflict(state, mode)? {
            return Ok(Some(holder));
        }
        let previous = state.current.is_some().then_some(state.mode);
        self.replace(state, mode)?;

        // Of two processes that write their locks at the same time, at least one sees the other now.
        std::thread::sleep(self.timing.settle);
        let conflict = self.find_conflict(state, mode);
        match (&conflict, previous) {
            (Ok(None), _) => {}
            (_, Some(previous)) => self.replace(state, previous)?,
            (_, None) => self.release(state),
        }
        Ok(conflict?)
    }

    /// Refreshes the lock until the channel closes, and then deletes it.
    fn keep_fresh(&self, stop: &Receiver<()>) {
        while stop.recv_timeout(self.timing.refresh) == Err(RecvTimeoutError::Timeout) {
            let mut state = lock(&self.state);
            let mode = state.mode;
            if self.lease.is_valid() {
                // If refreshes keep failing, the lease ends, and the next change of the repository reports it.
                drop(self.replace(&mut state, mode));
            }
        }
        self.release(&mut lock(&self.state));
    }
}

/// This process's lock on a repository. A thread refreshes it, and deletes it when this value is dropped.
#[derive(Debug)]
pub(crate) struct Lock {
    files: Arc<LockFiles>,
    /// Dropping this stops the thread.
    stop: Option<Sender<()>>,
    /// Closes when the thread has finished.
    stopped: Mutex<Receiver<()>>,
}

impl Lock {
    /// Returns a lock that is not yet held.
    pub(crate) fn new(backend: &Backend, cipher: Cipher, timing: Timing) -> io::Result<Self> {
        sys::ignore_hangup()?;
        let (storage, lease) = (Arc::clone(&backend.storage), Arc::clone(&backend.lease));
        let files =
            Arc::new(LockFiles { storage, lease, cipher, timing, own: LockFile::own(), state: Mutex::default() });

        let ((stop, stopping), (finished, stopped)) = (mpsc::channel(), mpsc::channel());
        let shared = Arc::clone(&files);
        std::thread::Builder::new().name("repository-lock".to_owned()).spawn(move || {
            shared.keep_fresh(&stopping);
            drop(finished);
        })?;
        Ok(Self { files, stop: Some(stop), stopped: Mutex::new(stopped) })
    }

    /// Takes the lock, and waits for a limited time if necessary. Anything that was read before may be outdated afterwards.
    pub(crate) fn acquire(&self, mode: Mode, on_wait: &dyn Fn(&str)) -> Result<()> {
        let (files, started, mut is_announced) = (&*self.files, Instant::now(), false);
        loop {
            let mut state = lock(&files.state);
            let Some(holder) = files.try_acquire(&mut state, mode)? else { return Ok(()) };
            // Two processes that kept their shared locks would wait for each other.
            files.release(&mut state);
            drop(state);

            let location = files.storage.location();
            if started.elapsed() >= files.timing.wait || holder.file.is_none() {
                return Err(RepositoryError::Locked { location, holder: holder.to_string() });
            }
            if !std::mem::replace(&mut is_announced, true) {
                let minutes = files.timing.wait.as_secs() / 60;
                on_wait(&format!("the repository {location} is locked by {holder}: waiting up to {minutes} minutes"));
            }
            std::thread::sleep(files.timing.retry_delay());
        }
    }

    /// Makes the shared lock exclusive without waiting, or returns the holder of another lock.
    pub(crate) fn try_upgrade(&self) -> Result<Option<Holder>> {
        let mut state = lock(&self.files.state);
        self.files.confirm(&state)?;
        self.files.try_acquire(&mut state, Mode::Exclusive)
    }

    /// Makes the exclusive lock a shared one.
    pub(crate) fn downgrade(&self) -> Result<()> {
        self.files.replace(&mut lock(&self.files.state), Mode::Shared)
    }

    /// Checks that the lock has been held without interruption.
    pub(crate) fn confirm(&self) -> Result<()> {
        self.files.confirm(&lock(&self.files.state))
    }

    /// Describes the damaged lock files.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let describe = |name| format!("{name} of the repository is damaged, so no space is freed: delete that file");
        lock(&self.files.state).damaged.iter().map(describe).collect()
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.stop = None;
        // A storage that is down must not keep a failed command from exiting. The lock then becomes stale.
        lock(&self.stopped).recv_timeout(RELEASE_WAIT).unwrap_or_default();
    }
}
