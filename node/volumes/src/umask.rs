//! Creation of directories whose permissions the agent's umask must not reduce.

use std::io;
use std::thread;

use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};

/// Runs `create` without a umask, so that a directory has its permissions even if the agent dies right afterwards. The
/// next agent could not tell such a directory from one whose permissions a container has changed.
///
/// The umask still applies where a seccomp filter refuses `unshare`, so callers also set the permissions afterwards.
pub(super) fn without_umask(create: impl FnOnce() -> io::Result<()> + Send) -> io::Result<()> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, || {
            // Otherwise, all threads share one umask.
            if unshare(CloneFlags::CLONE_FS).is_ok() {
                umask(Mode::empty());
            }
            create()
        })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn only_the_given_function_runs_without_a_umask() {
        let dir = tempfile::tempdir().unwrap();
        let [before, open, after] = ["before", "open", "after"].map(|name| dir.path().join(name));
        fs::create_dir(&before).unwrap();
        without_umask(|| fs::create_dir(&open)).unwrap();
        fs::create_dir(&after).unwrap();

        let [before, open, after] = [before, open, after].map(|path| fs::metadata(path).unwrap().mode() & 0o777);
        assert_eq!((open, after), (0o777, before));
    }
}
