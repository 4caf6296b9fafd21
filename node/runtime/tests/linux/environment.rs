//! Tests of what surrounds a process in a container.

use std::cell::OnceCell;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use runtime::linux::SharedMemory;
use runtime_contract::{Limits, Security};

use crate::pod::{Fixture, Outcome};

/// Both versions of cgroups show a container its own limits, where language runtimes look for them.
pub(crate) fn programs_find_the_containers_limits() {
    let limits = Limits { memory: Some(64 << 20), cpu_limit_milli: Some(500), ..Limits::default() };
    let mut fixture = Fixture::with_limits(&limits);
    let (script, expected) = if fixture.group.is_unified() {
        ("cat memory.max cpu.max", "67108864\n50000 100000")
    } else {
        // OpenJDK ignores all limits unless it finds these five.
        (
            "cat memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us; test $(cat cpuacct/cpuacct.usage) -gt 0 && \
             test -n \"$(cat cpuset/cpuset.cpus)\" && cat /proc/self/cgroup | grep -E '(memory|cpu|cpuset|cpuacct|pids)[,:]' | grep -vc ':/$'",
            "67108864\n50000\n0",
        )
    };
    fixture.check(&format!("cd /sys/fs/cgroup; {script}"), expected);
    let raise = "cd /sys/fs/cgroup; for f in memory.max */memory.limit_in_bytes */tasks; do echo 0 2>/dev/null >$f && \
                 echo changed $f; done; mkdir memory/x x 2>/dev/null; ls -d /sys/fs/cgroup/*/* 2>/dev/null | grep -c /pod";
    fixture.check(raise, "0");
    fixture.security = Security { privileged: true, ..Security::default() };
    // As with other container runtimes, a privileged container may divide its own cgroup.
    let own = if fixture.group.is_unified() { "." } else { "memory" };
    fixture.check(&format!("cd /sys/fs/cgroup/{own} && mkdir part && ls -d part"), "part");
}

/// Containers of a pod, which start one after another, use one file system of 64 MiB.
pub(crate) fn containers_of_a_pod_share_memory() {
    let first = Fixture::new();
    first
        .check("echo hello > /dev/shm/word; stat -c %a /dev/shm; mount | grep -c ' /dev/shm .*size=65536k'", "1777\n1");
    let mut second = Fixture::new();
    second.check("ls /dev/shm", "");
    second.shared_memory = first.shared_memory.clone();
    second.check("cat /dev/shm/word", "hello");
    // Pages that a container wrote count as its memory, also after its end.
    first.check("dd if=/dev/zero of=/dev/shm/large bs=1M count=8 2>/dev/null", "");
    assert!(first.group.usage().unwrap().memory_usage >= 8 << 20);
}

/// `hostIPC: true`.
pub(crate) fn memory_of_the_node_is_shared_on_request() {
    if !Path::new("/dev/shm").is_dir() {
        fs::create_dir("/dev/shm").unwrap();
    }
    let file = tempfile::Builder::new().prefix("bireme-test-").tempfile_in("/dev/shm").unwrap();
    let mut fixture = Fixture::new();
    fixture.shared_memory = OnceCell::from(Arc::new(SharedMemory::Node));
    fixture.check(&format!("test -f {} && echo found", file.path().display()), "found");
}

/// A 32-bit program is allowed what others are, and refused what they are refused.
pub(crate) fn programs_for_32_bit_run() {
    let fixture = Fixture::new();
    let program = fixture.image().join("bin/32-bit");
    fs::write(&program, if cfg!(target_arch = "aarch64") { arm_program() } else { i386_program() }).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    // It writes "hello", tries to create a user namespace, and returns the error number.
    let expected = Outcome { code: libc::EPERM, output: "hello\n".to_owned() };
    assert_eq!(fixture.run(&["32-bit"]).unwrap(), expected);
}

fn i386_program() -> Vec<u8> {
    const CODE: [u8; 45] = [
        0xb8, 4, 0, 0, 0, 0xbb, 1, 0, 0, 0, 0xb9, 0x81, 0x80, 0x04, 0x08, 0xba, 6, 0, 0, 0, 0xcd, 0x80, // write
        0xb8, 0x36, 1, 0, 0, 0xbb, 0, 0, 0, 0x10, 0xcd, 0x80, // unshare(CLONE_NEWUSER)
        0xf7, 0xd8, 0x89, 0xc3, 0xb8, 1, 0, 0, 0, 0xcd, 0x80, // exit with its error number
    ];
    elf_32_bit(3, 0, &CODE)
}

fn arm_program() -> Vec<u8> {
    const EABI_5: u32 = 0x0500_0000;
    const SVC: u32 = 0xef00_0000;
    let write = [0xe3a0_0001, 0xe28f_1020, 0xe3a0_2006, 0xe3a0_7004, SVC];
    let unshare_user = [0xe3a0_0201, 0xe300_7151, SVC];
    let exit_with_error_number = [0xe260_0000, 0xe3a0_7001, SVC];
    let code = [&write[..], &unshare_user, &exit_with_error_number].concat();
    elf_32_bit(40, EABI_5, &code.into_iter().flat_map(u32::to_le_bytes).collect::<Vec<_>>())
}

/// Creates an executable in which "hello" follows the code.
fn elf_32_bit(machine: u8, flags: u32, code: &[u8]) -> Vec<u8> {
    const ADDRESS: u32 = 0x0804_8000;
    const HEADERS: u32 = 52 + 32;
    const TEXT: &[u8] = b"hello\n";
    let size = HEADERS + u32::try_from(code.len() + TEXT.len()).unwrap();
    let mut file = b"\x7fELF\x01\x01\x01".to_vec();
    file.resize(16, 0);
    // An executable, version 1.
    file.extend([2, 0, machine, 0, 1, 0, 0, 0]);
    file.extend([ADDRESS + HEADERS, 52, 0, flags].map(u32::to_le_bytes).concat());
    file.extend([52_u16, 32, 1, 0, 0, 0].map(u16::to_le_bytes).concat());
    // One segment: loaded from the start of the file, readable and executable.
    file.extend([1, 0, ADDRESS, ADDRESS, size, size, 5, 0x4000].map(u32::to_le_bytes).concat());
    [&file, code, TEXT].concat()
}
