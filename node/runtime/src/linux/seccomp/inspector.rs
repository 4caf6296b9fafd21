//! The profile of the process that parses Wasm binaries and Spin applications: memory, and the descriptors that it is given.

use nix::errno::Errno;

use super::{Action, Compare, Condition, Profile, Rule, table};

/// Memory, time and signal handlers of one thread, and open descriptors.
const PROCESS: &str = "brk clock_gettime close exit exit_group fstat futex getpid getrandom gettid lseek madvise mmap mprotect \
    mremap munmap newfstatat read recvfrom recvmsg restart_syscall rt_sigaction rt_sigprocmask rt_sigreturn sched_yield \
    sendto sigaltstack statx write";

/// Files and directories by their paths.
const FILES: &str = "getdents64 lstat open openat stat";

/// Returns the profile for this process. With `opens_files`, it can open the files below its root directory.
pub(crate) fn inspector_profile(opens_files: bool) -> Profile {
    let names = PROCESS.split(' ').chain(FILES.split(' ').filter(|_| opens_files));
    // Some architectures lack old system calls.
    let numbers = names.filter_map(|name| table::SYSCALLS.iter().find(|(known, _)| *known == name));
    let mut rules: Vec<Rule> =
        numbers.map(|&(_, syscall)| Rule { syscall, conditions: Vec::new(), action: Action::Allow }).collect();

    let allow_if = |syscall, argument, value: u32| Rule {
        syscall,
        conditions: vec![Condition { argument, compare: Compare::Equal, value: value.into() }],
        action: Action::Allow,
    };
    // For `abort`. Other processes of the same user must not get signals.
    rules.push(allow_if(libc::SYS_tgkill, 0, std::process::id()));
    // A debug build checks that a descriptor is open before it closes it.
    rules.push(allow_if(libc::SYS_fcntl, 1, libc::F_GETFD.unsigned_abs()));
    Profile { name: "wasm inspector".to_owned(), default: Action::Refuse(Errno::EPERM), rules, rules_32_bit: None }
}
