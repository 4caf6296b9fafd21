//! Changes the user of a child process.
#![allow(unsafe_code, reason = "the standard library cannot set the supplementary groups of a child yet")]

use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
use tokio::process::Command;

/// Makes a command run with these IDs, and without any way back to root.
pub(super) fn set_credentials(command: &mut Command, user: Uid, group: Gid, groups: Vec<Gid>) {
    let switch = move || {
        // The user comes last, because only root may change groups.
        setgroups(&groups)?;
        setgid(group)?;
        Ok(setuid(user)?)
    };
    // SAFETY: between fork and exec, the closure makes three system calls, and neither allocates nor locks.
    unsafe { command.pre_exec(switch) };
}
