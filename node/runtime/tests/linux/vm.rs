//! Runs the same checks on a kernel with only cgroup v2: Debian's, under software emulation.
//!
//! This program copies itself to a disk image, boots it as the first process, and reads the results of its checks from
//! the serial line. `cargo xtask test` downloads the kernel to `target/tools/linux`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};

use super::sys;

/// Line for the host after all checks have passed; missing if the kernel stopped earlier.
const PASSED: &str = "on cgroup v2 alone: 0 failed";
/// Timeout: emulation is about twenty times slower than the machine, which may be busy too.
const TIMEOUT: Duration = Duration::from_mins(30);
/// Size of the disk: the program with its debug information, and files of the checks.
const DISK_SIZE: &str = "512M";
/// Memory of the machine: the checks use at most 100 MiB.
const MEMORY_MIB: &str = "1024";

/// Boots the machine and prints the results of its checks.
pub(crate) fn every_check_passes_on_cgroup_v2_alone() {
    let tools = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap().join("tools/linux");
    let needed = [tools.join("vmlinuz"), tools.join("overlay.ko"), tools.with_file_name("apparmor/apparmor_parser")];
    let missing: Vec<_> = needed.iter().filter(|file| !file.is_file()).collect();
    assert!(missing.is_empty(), "{missing:?} is missing: `cargo xtask test` downloads it");
    let dir = tempfile::tempdir().unwrap();
    let disk = create_disk(dir.path(), &needed[1], &needed[2]);
    let mut machine = Command::new("timeout")
        .args(["--kill-after=5", &TIMEOUT.as_secs().to_string(), "qemu-system-x86_64"])
        .args(["-machine", "q35", "-cpu", "max", "-accel", "tcg,thread=multi", "-smp", "1", "-m", MEMORY_MIB])
        .args(["-nodefaults", "-no-user-config", "-nographic", "-serial", "stdio", "-no-reboot", "-kernel"])
        .arg(&needed[0])
        .args(["-append", "console=ttyS0 loglevel=1 panic=-1 root=/dev/nvme0n1 rw init=/init"])
        .args(["-device", "nvme,serial=root,drive=root", "-drive"])
        .arg(format!("if=none,id=root,format=raw,cache=unsafe,file={}", disk.display()))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .expect("qemu-system-x86_64 (package qemu-system-x86) boots a kernel with cgroup v2 alone");
    let lines = BufReader::new(machine.stdout.take().unwrap()).split(b'\n').map(|line| line.unwrap());
    let output: Vec<String> = lines.map(|line| String::from_utf8_lossy(&line).trim_end().to_owned()).collect();
    machine.wait().unwrap();
    assert!(output.iter().any(|line| line == PASSED), "output of the machine:\n{}", output.join("\n"));
    output.iter().filter(|line| line.contains(" ... ")).for_each(|line| println!("v2: {line}"));
}

/// Creates a disk image with this program and the files that it needs.
fn create_disk(dir: &Path, overlay: &Path, apparmor_parser: &Path) -> PathBuf {
    let root = dir.join("root");
    for name in ["bin", "dev", "proc", "sys", "tmp", "etc"] {
        fs::create_dir_all(root.join(name)).unwrap();
    }
    let program = std::env::current_exe().unwrap();
    fs::copy("/bin/busybox", root.join("bin/busybox")).unwrap();
    for applet in ["sh", "insmod", "dmesg"] {
        symlink("busybox", root.join("bin").join(applet)).unwrap();
    }
    fs::copy(overlay, root.join("overlay.ko")).unwrap();
    fs::copy(apparmor_parser, root.join("bin/apparmor_parser")).unwrap();
    for library in libraries(&program) {
        let target = root.join(library.strip_prefix("/").unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(&library, target).unwrap();
    }
    fs::copy(&program, root.join("init")).unwrap();
    let disk = dir.join("disk");
    let result = Command::new("mke2fs").args(["-q", "-t", "ext4", "-d"]).arg(&root).arg(&disk).arg(DISK_SIZE).output();
    let result = result.expect("mke2fs (package e2fsprogs) makes the machine's disk");
    assert!(result.status.success(), "mke2fs: {}", String::from_utf8_lossy(&result.stderr));
    disk
}

/// The shared libraries of a program and its loader, by their paths.
fn libraries(program: &Path) -> Vec<PathBuf> {
    let listed = Command::new("ldd").arg(program).output().expect("ldd lists the libraries of a program");
    let text = String::from_utf8(listed.stdout).unwrap();
    text.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from).collect()
}

/// Whether this program is the first process of the emulated machine.
pub(crate) fn is_first_process() -> bool {
    std::process::id() == 1
}

/// Sets up the emulated machine.
pub(crate) fn set_up() {
    let none: Option<&str> = None;
    for (kind, target) in [
        ("proc", "/proc"),
        ("sysfs", "/sys"),
        ("devtmpfs", "/dev"),
        ("cgroup2", "/sys/fs/cgroup"),
        ("securityfs", "/sys/kernel/security"),
    ] {
        mount(Some(kind), target, Some(kind), MsFlags::empty(), none).unwrap();
    }
    let console = File::options().read(true).write(true).open("/dev/console").unwrap();
    nix::unistd::dup2_stdin(&console).unwrap();
    nix::unistd::dup2_stdout(&console).unwrap();
    nix::unistd::dup2_stderr(&console).unwrap();
    let loaded = Command::new("/bin/insmod").arg("/overlay.ko").status().unwrap();
    assert!(loaded.success(), "the overlay file system cannot be loaded");
    // The first process of a machine has no user's environment.
    sys::set_variable("PATH", "/bin");
    sys::set_variable("RUST_BACKTRACE", "0");
    // Like a privileged container of Docker: its root is an ordinary cgroup, which holds its processes.
    fs::write("/sys/fs/cgroup/cgroup.subtree_control", "+cpu +memory +pids").unwrap();
    fs::create_dir("/sys/fs/cgroup/container").unwrap();
    fs::write("/sys/fs/cgroup/container/cgroup.procs", "0").unwrap();
    unshare(CloneFlags::CLONE_NEWCGROUP).unwrap();
    umount("/sys/fs/cgroup").unwrap();
    mount(Some("cgroup2"), "/sys/fs/cgroup", Some("cgroup2"), MsFlags::empty(), none).unwrap();
    assert!(runtime::cgroup::Hierarchy::detect().unwrap().is_unified(), "this machine has not only cgroup v2");
}

/// Reports the result to the host and restarts the machine, which ends the emulator.
pub(crate) fn report_and_restart(failed: u64) -> ! {
    println!("on cgroup v2 alone: {failed} failed");
    sys::restart_machine()
}
