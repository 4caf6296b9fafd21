//! The profile of Wasm workers: the system calls that the engine, its threads, files and sockets need, and no others. The
//! node's own network servers and the plugin host get subsets of it.
//!
//! A guest reaches the kernel only through the engine. This filter is the second barrier: an attacker who breaks out of
//! the engine cannot reach another program, process, namespace or mount.

use std::collections::BTreeMap;

use nix::errno::Errno;
use std_ext::CollectBTree;

use super::{Action, Compare, Condition, Profile, Rule, table};

/// Memory, threads, signals and time of one process.
pub(super) const PROCESS: &[&str] = &[
    "arch_prctl",
    "brk",
    "clock_getres",
    "clock_gettime",
    "clock_nanosleep",
    "exit",
    "exit_group",
    "futex",
    "futex_requeue",
    "futex_wait",
    "futex_waitv",
    "futex_wake",
    "get_robust_list",
    "getcpu",
    "getegid",
    "geteuid",
    "getgid",
    "getpid",
    "getppid",
    "getrandom",
    "getrlimit",
    "getrusage",
    "gettid",
    "gettimeofday",
    "getuid",
    "madvise",
    "membarrier",
    "mincore",
    "mmap",
    "mprotect",
    "mremap",
    "munmap",
    "nanosleep",
    "restart_syscall",
    "rseq",
    "rt_sigaction",
    "rt_sigprocmask",
    "rt_sigreturn",
    "sched_getaffinity",
    "sched_yield",
    "set_robust_list",
    "set_tid_address",
    "sigaltstack",
    "sysinfo",
    "time",
    "timerfd_create",
    "timerfd_gettime",
    "timerfd_settime",
    "uname",
];

/// Descriptors of all kinds.
pub(super) const DESCRIPTORS: &[&str] = &[
    "close",
    "close_range",
    "dup",
    "dup2",
    "dup3",
    "epoll_create",
    "epoll_create1",
    "epoll_ctl",
    "epoll_pwait",
    "epoll_pwait2",
    "epoll_wait",
    "eventfd2",
    "fcntl",
    "fstat",
    "pipe2",
    "poll",
    "ppoll",
    "pselect6",
    "read",
    "readv",
    "write",
    "writev",
];

/// Files below preopened directories. System calls that change an owner or a mode are
/// missing, because WASI has no such functions. `umask` only affects new files, such as databases that later pods share.
pub(super) const FILES: &[&str] = &[
    "access",
    "copy_file_range",
    "faccessat",
    "faccessat2",
    "fadvise64",
    "fallocate",
    "fdatasync",
    "fstatfs",
    "fsync",
    "ftruncate",
    "getcwd",
    "getdents64",
    "linkat",
    "lseek",
    "lstat",
    "memfd_create",
    "mkdir",
    "mkdirat",
    "newfstatat",
    "open",
    "openat",
    "openat2",
    "pread64",
    "preadv",
    "preadv2",
    "pwrite64",
    "pwritev",
    "pwritev2",
    "readlink",
    "readlinkat",
    "rename",
    "renameat",
    "renameat2",
    "sendfile",
    "splice",
    "stat",
    "statfs",
    "statx",
    "symlinkat",
    "sync_file_range",
    "umask",
    "unlink",
    "unlinkat",
    "utimensat",
];

/// Sockets. Creating one has conditions, see [`internet_sockets`].
pub(super) const SOCKETS: &[&str] = &[
    "accept",
    "accept4",
    "bind",
    "connect",
    "getpeername",
    "getsockname",
    "getsockopt",
    "listen",
    "recvfrom",
    "recvmmsg",
    "recvmsg",
    "sendmmsg",
    "sendmsg",
    "sendto",
    "setsockopt",
    "shutdown",
];

/// Compares the low half of an argument, because the kernel reads only that of an `int`.
pub(super) const INT: Compare = Compare::Masked(0xffff_ffff);

/// A system call, the number of an argument, and the values with which it is allowed.
pub(super) type Conditional = (&'static str, u8, Compare, Vec<u64>);

/// System calls that are allowed only with certain values of one argument.
fn conditional() -> Vec<Conditional> {
    let int = |value: i32| u64::from(value.cast_unsigned());
    // Threads of this process, but no new processes.
    let thread = int(libc::CLONE_VM | libc::CLONE_THREAD | libc::CLONE_SIGHAND);
    // The names of threads and memory, for debuggers, and the size of pages.
    let options = [libc::PR_SET_NAME, libc::PR_GET_NAME, libc::PR_SET_VMA, libc::PR_SET_THP_DISABLE].map(int);
    // Terminal checks, the number of readable bytes, and non-blocking mode.
    let requests = [libc::TCGETS, libc::TIOCGWINSZ, libc::FIONREAD, libc::FIONBIO, libc::FIOCLEX];
    vec![
        ("clone", 0, Compare::Masked(thread), vec![thread]),
        ("prctl", 0, INT, options.to_vec()),
        ("ioctl", 1, INT, requests.to_vec()),
        // Only limits of this process.
        ("prlimit64", 0, INT, vec![0]),
    ]
}

/// Allows IPv4 and IPv6 sockets.
pub(super) fn internet_sockets() -> Conditional {
    ("socket", 0, INT, [libc::AF_INET, libc::AF_INET6].map(|family| family.cast_unsigned().into()).to_vec())
}

/// Allows the pairs of sockets that the async runtime needs. One of datagram sockets could send to any Unix socket.
fn stream_pairs() -> Conditional {
    ("socketpair", 1, Compare::Masked(0xf), vec![libc::SOCK_STREAM.cast_unsigned().into()])
}

/// Allows signals to the threads of the calling process, as for `abort`, but not to other processes of its user.
pub(super) fn own_signals() -> Conditional {
    ("tgkill", 0, INT, vec![std::process::id().into()])
}

/// Allows reading the status of open files.
pub(super) fn status_of_descriptors() -> [Conditional; 2] {
    let flag = u64::from(libc::AT_EMPTY_PATH.cast_unsigned());
    [("statx", 2, Compare::Masked(flag), vec![flag]), ("newfstatat", 3, Compare::Masked(flag), vec![flag])]
}

/// Returns the profile of Wasm workers.
#[must_use]
pub fn worker_profile() -> Profile {
    // The engine's tasks wake each other through a socket pair.
    let pairs = ("socketpair", 0, INT, vec![libc::AF_UNIX.cast_unsigned().into()]);
    allow_list("wasm worker", &[PROCESS, DESCRIPTORS, FILES, SOCKETS, &["tgkill"]], vec![pairs, internet_sockets()])
}

/// Returns the profile of a network server in the calling process. It shares the node's PID and network namespaces, and
/// without root also its user and files, so it can neither open a file, nor signal or connect to another process.
#[must_use]
pub fn server_profile() -> Profile {
    let conditional = vec![stream_pairs(), own_signals(), internet_sockets()];
    allow_list("network server", &[PROCESS, DESCRIPTORS, SOCKETS], conditional)
}

/// The code and the connections that the plugin host is given, and the memory images of instances.
const PLUGIN_HOST: &[&str] = &[
    "ftruncate",
    "getpeername",
    "getsockname",
    "getsockopt",
    "lseek",
    "memfd_create",
    "pread64",
    "recvfrom",
    "recvmsg",
    "sendmsg",
    "sendto",
    "setsockopt",
    "shutdown",
];

/// Returns the profile of the plugin host in the calling process. It has the API server's user, and where the kernel allows
/// no user namespaces also its files and network, so it can neither open a file nor create a connection.
#[must_use]
pub fn plugin_host_profile() -> Profile {
    let conditional = [stream_pairs(), own_signals()].into_iter().chain(status_of_descriptors()).collect();
    allow_list("plugin host", &[PROCESS, DESCRIPTORS, PLUGIN_HOST], conditional)
}

/// Returns the profile of a process with threads. Other system calls fail with EPERM, except `clone3`: it fails with
/// ENOSYS, because a filter cannot read its flags, and C libraries then create threads with `clone`.
pub(super) fn allow_list(name: &str, allowed: &[&[&str]], further: Vec<Conditional>) -> Profile {
    let mut profile = allow_only(name, allowed.concat(), conditional().into_iter().chain(further));
    let no_clone3 = Rule { syscall: libc::SYS_clone3, conditions: Vec::new(), action: Action::Refuse(Errno::ENOSYS) };
    profile.rules.push(no_clone3);
    profile
}

/// Returns a profile in which all other system calls fail with EPERM.
pub(super) fn allow_only<'a>(
    profile: &str,
    allowed: impl IntoIterator<Item = &'a str>,
    conditional: impl IntoIterator<Item = Conditional>,
) -> Profile {
    let numbers: BTreeMap<&str, i64> = table::SYSCALLS.iter().copied().collect_btree();
    // Some architectures lack old system calls.
    let unconditional = allowed.into_iter().filter_map(|name| numbers.get(name));
    let mut rules: Vec<Rule> =
        unconditional.map(|&syscall| Rule { syscall, conditions: Vec::new(), action: Action::Allow }).collect();
    for (name, argument, compare, values) in conditional {
        let Some(&syscall) = numbers.get(name) else { continue };
        rules.extend(values.into_iter().map(|value| Rule {
            syscall,
            conditions: vec![Condition { argument, compare, value }],
            action: Action::Allow,
        }));
    }
    Profile { name: profile.to_owned(), default: Action::Refuse(Errno::EPERM), rules, rules_32_bit: None }
}

#[cfg(test)]
#[cfg(target_arch = "x86_64")]
mod tests {
    use super::*;

    #[test]
    fn all_listed_names_are_system_calls() {
        let listed = [PROCESS, DESCRIPTORS, FILES, SOCKETS, PLUGIN_HOST]
            .concat()
            .into_iter()
            .chain(conditional().into_iter().map(|(name, ..)| name));
        let unknown: Vec<_> = listed.filter(|name| !table::SYSCALLS.iter().any(|(known, _)| known == name)).collect();
        assert!(unknown.is_empty(), "misspelt: {unknown:?}");
    }
}
