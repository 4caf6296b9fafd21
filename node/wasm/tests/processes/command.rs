//! Guests that run to their end.

use std::net::TcpListener;

use wasm::{EntryPoint, ExitReason, Preopen, WorkerSpec, inspect, missing_imports};

use crate::support::{TestEnv, fixture, spec};
use crate::worker::{FinishedWorker, Worker};

fn run(env: &TestEnv, guest: &str, spec: &WorkerSpec) -> FinishedWorker {
    Worker::start(spec, env.compiled(guest)).wait_exit()
}

/// Runs `hello-cli` with one more argument and expects a line in its output.
fn check(env: &TestEnv, spec: &WorkerSpec, argument: &str, line: &str) {
    let mut spec = spec.clone();
    spec.args.push(argument.to_owned());
    let result = run(env, "hello-cli.wasm", &spec);
    assert!(result.stdout.lines().any(|output_line| output_line == line), "{line:?} not in {:?}", result.stdout);
    assert_eq!(result.exit.code, 0, "{:?}", result.exit);
}

pub(crate) fn component_gets_arguments_and_environment() {
    let env = TestEnv::new();
    let mut spec = spec("hello-cli.wasm");
    spec.args.push("exit=42".to_owned());
    spec.env = vec![("GREETING".to_owned(), "good day".to_owned()), ("EMPTY".to_owned(), String::new())];
    let result = run(&env, "hello-cli.wasm", &spec);
    assert_eq!(
        result.stdout,
        "arguments: hello-cli.wasm exit=42\nenvironment: GREETING=good day\nenvironment: EMPTY=\n"
    );
    assert_eq!((result.exit.code, result.exit.reason), (42, ExitReason::Error));
    assert_eq!(result.status.code(), Some(42));
    assert_eq!(result.stderr, "");
}

pub(crate) fn guest_accesses_only_its_directories() {
    let env = TestEnv::new();
    let host = env.dir.path().join("volume");
    std::fs::create_dir(&host).unwrap();
    std::fs::write(host.join("greeting"), "from a volume").unwrap();
    std::os::unix::fs::symlink("/etc/passwd", host.join("escape")).unwrap();
    let mut spec = spec("hello-cli.wasm");
    check(&env, &spec, "cat=/data/greeting", "file: no directory holds /data/greeting");
    spec.preopens = vec![Preopen { host: host.clone(), guest: "/data".to_owned(), read_only: true }];
    check(&env, &spec, "cat=/data/greeting", "file: from a volume");
    check(&env, &spec, "cat=/data/../cache/key", "file: not-permitted");
    check(&env, &spec, "cat=/data/escape", "file: not-permitted");
    check(&env, &spec, "write=/data/new", "write: not-permitted");
    spec.preopens[0].read_only = false;
    check(&env, &spec, "write=/data/new", "write: 20 bytes");
    assert_eq!(std::fs::read_to_string(host.join("new")).unwrap(), "written by the guest");
    spec.preopens[0].host = env.dir.path().join("gone");
    let result = run(&env, "hello-cli.wasm", &spec);
    assert_eq!(result.exit.reason, ExitReason::StartError);
    assert!(result.exit.message.contains("gone"), "{}", result.exit.message);
}

pub(crate) fn the_first_directory_is_not_that_of_the_token() {
    // Exits with the length of the name of the directory in which Go starts.
    let text = r#"(module
        (import "wasi_snapshot_preview1" "fd_prestat_get" (func $prestat (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1)
        (func (export "_start") (drop (call $prestat (i32.const 3) (i32.const 0))) (call $exit (i32.load (i32.const 4)))))"#;
    let env = TestEnv::new();
    let path = env.artifact(text);
    let guest = path.to_str().unwrap();
    let token = "/var/run/secrets/kubernetes.io/serviceaccount";
    for (directories, first) in [(&[token, "/tmp"][..], "/tmp"), (&["/volume", token, "/tmp"], "/volume")] {
        let preopen =
            |name: &&str| Preopen { host: env.dir.path().to_owned(), guest: (*name).to_owned(), read_only: true };
        let spec = WorkerSpec { preopens: directories.iter().map(preopen).collect(), ..spec(guest) };
        assert_eq!(usize::try_from(run(&env, guest, &spec).exit.code), Ok(first.len()), "{directories:?}");
    }
}

pub(crate) fn sockets_need_permission() {
    let env = TestEnv::new();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connect = format!("connect={}", listener.local_addr().unwrap().port());
    let mut spec = spec("hello-cli.wasm");
    check(&env, &spec, &connect, "connect: access-denied");
    let mut connecting = spec.clone();
    connecting.args.push(connect.clone());
    let accesses = run(&env, "hello-cli.wasm", &connecting).exit.accesses;
    let denied = &accesses.list(wasm::AccessKind::Socket, false).unwrap().names;
    assert!(denied.contains(&listener.local_addr().unwrap().to_string()), "{denied:?}");
    spec.grants.peers = vec!["127.0.0.1:1".to_owned(), "name-lookup".to_owned()];
    check(&env, &spec, &connect, "connect: access-denied");
    spec.grants.peers = vec![format!("127.0.0.0/8:{}", listener.local_addr().unwrap().port())];
    check(&env, &spec, &connect, "connect: connected");
    spec.grants.peers = vec!["localhost".to_owned()];
    let exit = run(&env, "hello-cli.wasm", &spec).exit;
    assert_eq!(exit.reason, ExitReason::StartError);
    assert!(exit.message.contains("`localhost` is not a valid socket permission"), "{}", exit.message);
    spec.grants.peers.clear();
    spec.grants.sockets = true;
    check(&env, &spec, &connect, "connect: connected");
}

pub(crate) fn configuration_and_secrets_are_available() {
    let env = TestEnv::new();
    let mut spec = spec("grants.wasm");
    spec.args.extend(["token", "other"].map(str::to_owned));
    assert_eq!(run(&env, "grants.wasm", &spec).stderr, "WARN token: not found\nWARN other: not found\n");
    // More than the output queue holds.
    let long = "x".repeat(100_000);
    spec.grants.config = vec![("long".to_owned(), long.clone())];
    spec.grants.secrets = vec![("token".to_owned(), b"open sesame".to_vec().into())];
    let result = run(&env, "grants.wasm", &spec);
    assert_eq!(result.stderr, format!("INFO long: {long}\nINFO token: open sesame\nWARN other: not found\n"));
    assert_eq!((result.stdout.as_str(), result.exit.code), ("", 0));
}

pub(crate) fn module_prints_and_exits() {
    let result = run(&TestEnv::new(), "hello-module.wasm", &spec("hello-module.wasm"));
    assert_eq!(result.stdout, "hello from a module\n");
    assert_eq!((result.exit.code, result.exit.reason), (3, ExitReason::Error));
}

pub(crate) fn trap_message_has_a_backtrace() {
    let result = run(&TestEnv::new(), "trap.wasm", &spec("trap.wasm"));
    assert_eq!((result.exit.code, result.exit.reason), (134, ExitReason::WasmTrap));
    for part in ["faulty!divide_by_zero", "faulty!main", "integer divide by zero"] {
        assert!(result.exit.message.contains(part), "{part} not in {}", result.exit.message);
    }
    assert!(result.exit.message.starts_with("wasm trap: integer divide by zero\n"), "{}", result.exit.message);
}

pub(crate) fn memory_limit_applies() {
    let env = TestEnv::new();
    let mut spec = spec("grow.wasm");
    assert_eq!(run(&env, "grow.wasm", &spec).exit.code, 0);
    spec.memory_limit = Some(32 << 20);
    let exit = run(&env, "grow.wasm", &spec).exit;
    assert_eq!((exit.code, exit.reason.as_str()), (7, "OOMKilled"), "growing fails in the guest");
    let coping = r#"(module (memory 1) (func (export "_start") (drop (memory.grow (i32.const 1024)))))"#;
    assert_eq!(crate::features::run(coping, spec.memory_limit).reason, ExitReason::Completed);
    spec.memory_limit = Some(1);
    let result = run(&env, "grow.wasm", &spec);
    assert_eq!(result.exit.reason, ExitReason::StartError);
    assert!(result.exit.message.contains("resources.limits.memory"), "{}", result.exit.message);
}

pub(crate) fn sigterm_stops_a_spinning_guest() {
    let env = TestEnv::new();
    let worker = Worker::start(&spec("spin.wasm"), env.compiled("spin.wasm")).wait_ready();
    worker.terminate();
    let result = worker.wait_exit();
    assert_eq!((result.exit.code, result.exit.reason), (143, ExitReason::Terminated));
}

pub(crate) fn unprivileged_worker_loads_its_code() {
    assert!(nix::unistd::geteuid().is_root(), "this test needs root: only root can drop to another user");
    let env = TestEnv::new();
    for (guest, code) in [("hello-cli.wasm", 0), ("hello-module.wasm", 3)] {
        let result = Worker::start_as(65_534, &spec(guest), env.compiled(guest)).wait_exit();
        assert_eq!(result.exit.code, code, "{guest}: {:?}", result.exit);
    }
}

pub(crate) fn missing_interface_is_reported() {
    let artifact = inspect(&std::fs::read(fixture("needs-import.wasm")).unwrap()).unwrap();
    let missing: Vec<String> = missing_imports(&artifact).iter().map(ToString::to_string).collect();
    assert_eq!(missing, ["example:unknown/store@1.0.0-rc1"]);
    let env = TestEnv::new();
    let mut spec = spec("needs-import.wasm");
    let unchanged = run(&env, "needs-import.wasm", &spec);
    assert!(unchanged.exit.message.contains("it is a library"), "{}", unchanged.exit.message);
    spec.entry = EntryPoint::Command;
    let as_command = run(&env, "needs-import.wasm", &spec);
    assert_eq!((as_command.exit.code, as_command.exit.reason), (128, ExitReason::StartError));
    assert!(as_command.exit.message.contains("example:unknown/store@1.0.0-rc1"), "{}", as_command.exit.message);
}
