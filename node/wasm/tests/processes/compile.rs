//! Compile child and its limits.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use wasm::{COMPILE_ROLE, CompileError, CompileLimits, compile};

use crate::support::{TestEnv, exe};

/// Returns a small function that is very expensive to compile: many locals live across many branches.
fn hostile_module() -> String {
    const LOCALS: usize = 1500;
    const BRANCHES: usize = 20_000;
    let mut text = format!("(module (func (export \"f\") (param i32) (local {}) (block\n", "i32 ".repeat(LOCALS));
    for step in 0..BRANCHES {
        let from = step % LOCALS + 1;
        let to = (step * 7 + 3) % LOCALS + 1;
        writeln!(
            text,
            "local.get {from} local.get 0 i32.add local.set {to} (block local.get {to} br_if 0 local.get 0 br_if 1)"
        )
        .unwrap();
    }
    text.push_str(")))");
    text
}

fn check(text: &str, limits: CompileLimits) -> Result<(), CompileError> {
    let env = TestEnv::new();
    compile(&exe(), &env.artifact(text), &env.dir.path().join("out"), limits)
}

pub(crate) fn each_limit_stops_hostile_code() {
    let hostile = hostile_module();
    let limits = CompileLimits::default();
    let second = Duration::from_secs(1);
    let result = check(&hostile, CompileLimits { cpu: Some(second), ..limits });
    assert!(matches!(result, Err(CompileError::Cpu(limit)) if limit == second), "{result:?}");
    let result = check(&hostile, CompileLimits { memory: Some(64 << 20), ..limits });
    assert!(matches!(result, Err(CompileError::Memory(_))), "{result:?}");
    let wall = Duration::from_millis(500);
    let result = check(&hostile, CompileLimits { wall: Some(wall), ..limits });
    assert!(matches!(result, Err(CompileError::Wall(limit)) if limit == wall), "{result:?}");
}

pub(crate) fn invalid_code_returns_the_compilers_message() {
    let result = check("(module (func (result i32) i64.const 1))", CompileLimits::default());
    match result {
        Err(CompileError::Invalid(message)) => assert!(message.contains("type mismatch"), "{message}"),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn a_feature_that_is_off_is_named() {
    for (text, feature) in [
        ("(module (memory 1 (pagesize 1)))", "(custom-page-sizes)"),
        ("(component (type (list u8 4)) (type (stream u8)) (type (map string u8)))", "(cm-fixed-length-lists)"),
    ] {
        let message = check(text, CompileLimits::default()).unwrap_err().to_string();
        assert!(message.contains(feature), "{message}");
    }
}

pub(crate) fn oversized_artifacts_are_rejected() {
    let result = check("(module)", CompileLimits { input: 7, ..CompileLimits::default() });
    assert!(matches!(result, Err(CompileError::TooLarge { size: 8, limit: 7 })), "{result:?}");
}

pub(crate) fn compiler_is_confined() {
    assert!(nix::unistd::geteuid().is_root(), "this test needs root: only root can drop to another user");
    // The odd limit distinguishes this child from those of other tests.
    let memory: u64 = (1 << 30) + 4097;
    let limits =
        CompileLimits { memory: Some(memory), wall: Some(Duration::from_secs(20)), ..CompileLimits::default() };
    let compiling = std::thread::spawn(move || check(&hostile_module(), limits));
    let deadline = Instant::now() + Duration::from_secs(20);
    let pid = loop {
        // The child is recognised by its arguments, and by its user once it has confined itself.
        let is_confined = |pid: &String| status(pid).contains("Uid:\t65534\t65534\t65534\t65534");
        match child_with(&memory.to_string()).filter(is_confined) {
            Some(pid) => break pid,
            None => {
                assert!(Instant::now() < deadline && !compiling.is_finished(), "the compiler process was not found");
            }
        }
        std::thread::sleep(Duration::from_millis(1));
    };
    let status = status(&pid);
    assert!(status.contains("CapEff:\t0000000000000000"), "{status}");
    assert!(status.contains("NoNewPrivs:\t1"), "{status}");
    let namespace = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
    assert_ne!(namespace(&pid), namespace("self"));
    let file_count = std::fs::read_dir(format!("/proc/{pid}/root/")).unwrap().count();
    assert_eq!(file_count, 0, "the root directory is not empty");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid.parse().unwrap()), nix::sys::signal::Signal::SIGKILL)
        .unwrap();
    compiling.join().unwrap().unwrap_err();
}

fn status(pid: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default()
}

/// Returns the pid of the compile child with this argument.
fn child_with(argument: &str) -> Option<String> {
    let processes =
        std::fs::read_dir("/proc").unwrap().filter_map(|entry| entry.unwrap().file_name().into_string().ok());
    processes.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit())).find(|pid| {
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words: Vec<&str> = line.split('\0').collect();
        words.get(1) == Some(&COMPILE_ROLE) && words.contains(&argument)
    })
}
