//! The system call bpf(2), for the device filter of cgroup v2.

#![allow(unsafe_code, reason = "a system call without a safe wrapper")]

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use nix::errno::Errno;

use super::devices::Instruction;

/// Numbers from `linux/bpf.h`.
const BPF_PROG_LOAD: c_int = 5;
const BPF_PROG_ATTACH: c_int = 8;
const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const BPF_CGROUP_DEVICE: u32 = 6;
/// Lets a runtime inside the container add its own filters. They can only restrict it further.
const BPF_F_ALLOW_MULTI: u32 = 2;

/// The first fields of `union bpf_attr` for `BPF_PROG_LOAD`. The kernel takes the others for zero.
#[repr(C)]
struct LoadAttributes {
    program_type: u32,
    instruction_count: u32,
    instructions: u64,
    license: u64,
}

/// The same for `BPF_PROG_ATTACH`.
#[repr(C)]
struct AttachAttributes {
    cgroup: c_int,
    program: c_int,
    attach_type: u32,
    flags: u32,
}

/// Attaches a device filter to the directory of a cgroup. It lasts as long as the cgroup.
pub(super) fn attach_device_filter(cgroup: BorrowedFd<'_>, program: &[Instruction]) -> io::Result<()> {
    let load = LoadAttributes {
        program_type: BPF_PROG_TYPE_CGROUP_DEVICE,
        instruction_count: u32::try_from(program.len()).map_err(|_| Errno::E2BIG)?,
        instructions: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
    };
    // SAFETY: the attributes have the given size, and point to a slice and a C string that outlive the call.
    let loaded = unsafe { libc::syscall(libc::SYS_bpf, BPF_PROG_LOAD, &raw const load, size_of_val(&load)) };
    let descriptor = c_int::try_from(Errno::result(loaded)?).map_err(|_| Errno::EOVERFLOW)?;
    // SAFETY: the kernel has just created this descriptor, which nobody else owns.
    let program = unsafe { OwnedFd::from_raw_fd(descriptor) };

    let attach = AttachAttributes {
        cgroup: cgroup.as_raw_fd(),
        program: program.as_raw_fd(),
        attach_type: BPF_CGROUP_DEVICE,
        flags: BPF_F_ALLOW_MULTI,
    };
    // SAFETY: the attributes have the given size, and contain only integers.
    Errno::result(unsafe { libc::syscall(libc::SYS_bpf, BPF_PROG_ATTACH, &raw const attach, size_of_val(&attach)) })?;
    Ok(())
}
