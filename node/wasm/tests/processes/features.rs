//! Features of WebAssembly, in commands and in servers.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use wasm::engine::ACTIVE_REQUESTS;
use wasm::{ExitReason, WorkerExit};
use wasmparser::{Parser, Payload};

use crate::http::{post, serve_guest};
use crate::instance_reuse::Client;
use crate::support::{TestEnv, fixture, spec};
use crate::worker::Worker;

/// Fields of a module whose start function uses each feature, and traps if a result is wrong.
pub(crate) const FEATURES: &str = r"
    (type $pair (struct (field i32) (field externref)))
    (tag $thrown (param i32))
    (memory $wide i64 1)
    (memory $second 1)
    (table $references 1 externref)
    (func $expect (param i32) (if (i32.ne (local.get 0) (i32.const 7)) (then unreachable)))
    (func $tail (param i32) (return_call $expect (local.get 0)))
    (func $check
      (table.set $references (i32.const 0) (extern.convert_any (ref.i31 (i32.const 7))))
      (call $expect (struct.get $pair 0 (struct.new $pair (i32.const 7) (table.get $references (i32.const 0)))))
      (call $expect (block $caught (result i32) (try_table (catch $thrown $caught) (throw $thrown (i32.const 7))) (i32.const 0)))
      (i32.store $wide (i64.const 8) (i32.const 7))
      (i32.store $second (i32.const 8) (i32.load $wide (i64.const 8)))
      (call $expect (i32.atomic.rmw.add $second (i32.const 8) (i32.const 0)))
      (call $tail (i32x4.extract_lane 0 (v128.load $second (i32.const 8)))))
    (start $check)";

/// Fields of a module with a large table that grows.
const LARGE_TABLE: &str = r"
    (table $large 100000 funcref)
    (func $check (if (i32.lt_s (table.grow $large (ref.null func) (i32.const 100000)) (i32.const 0)) (then unreachable)))
    (start $check)";

/// Runs a command in the text format.
pub(crate) fn run(text: &str, memory_limit: Option<u64>) -> WorkerExit {
    let env = TestEnv::new();
    let path = env.artifact(text);
    let guest = path.to_str().unwrap();
    Worker::start(&wasm::WorkerSpec { memory_limit, ..spec(guest) }, env.compiled(guest)).wait_exit().exit
}

/// Writes `http-cases` with a further, nested component that has these fields, and returns its path.
pub(crate) fn server_with(env: &TestEnv, fields: &str) -> String {
    const COMPONENT_SECTION: u8 = 4;
    const INSTANCE_SECTION: u8 = 5;
    let mut bytes = std::fs::read(fixture("http-cases.wasm")).unwrap();
    let payloads = Parser::new(0).parse_all(&bytes);
    let index = payloads.filter(|payload| matches!(payload, Ok(Payload::ComponentSection { .. }))).count();

    let nested = wat::parse_str(format!("(component {fields})")).unwrap();
    let instantiation = vec![1, 0, u8::try_from(index).unwrap(), 0];
    for (section, content) in [(COMPONENT_SECTION, nested), (INSTANCE_SECTION, instantiation)] {
        // The length in LEB128, padded to four bytes.
        let digit = |place: usize| u8::try_from((content.len() >> (7 * place)) & 0x7f).unwrap();
        bytes.extend([section, digit(0) | 0x80, digit(1) | 0x80, digit(2) | 0x80, digit(3)]);
        bytes.extend(content);
    }

    let path = env.dir.path().join("server.wasm");
    std::fs::write(&path, bytes).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Checks that the maximum number of requests can be in progress at the same time.
pub(crate) fn check_concurrent_requests(port: u16) {
    let start_request = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        // The guest responds, and then waits for the body.
        stream.write_all(b"POST /relay HTTP/1.1\r\nHost: test\r\nContent-Length: 1\r\n\r\n").unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200");
        stream
    };
    drop((0..ACTIVE_REQUESTS).map(start_request).collect::<Vec<_>>());
}

/// Checks that a spinning request does not block the next one.
pub(crate) fn check_interruption(port: u16) {
    let mut spinning = Client::connect(port);
    spinning.send("/spin");
    for _ in 0..3 {
        assert_eq!(post(port, "/after", ""), (200, "/after".to_owned()));
    }
}

pub(crate) fn commands_use_the_engines_default_features() {
    for fields in [FEATURES, LARGE_TABLE] {
        let exit = run(&format!(r#"(module {fields} (func (export "_start")))"#), Some(16 << 20));
        assert_eq!(exit.code, 0, "{exit:?}");
    }

    let preview0 = r#"(module (import "wasi_unstable" "proc_exit" (func $exit (param i32))) (memory (export "memory") 1)
        (func (export "_start") (call $exit (i32.const 7))))"#;
    assert_eq!(run(preview0, None).code, 7);
}

pub(crate) fn gc_heap_counts_against_the_memory_limit() {
    // Allocates 64 arrays of 512 KiB. Each node of the list refers to `next`.
    let allocating = |next: &str| {
        format!(
            r#"(module (type $data (array i64)) (type $node (struct (field anyref) (field anyref)))
                (func (export "_start") (local $list anyref) (local $count i32)
                  (loop $more
                    (local.set $list (struct.new $node (array.new_default $data (i32.const 65536)) {next}))
                    (local.set $count (i32.add (local.get $count) (i32.const 1)))
                    (br_if $more (i32.lt_u (local.get $count) (i32.const 64))))))"#
        )
    };
    let limit = Some(16 << 20);

    let garbage = run(&allocating("(ref.null any)"), limit);
    assert_eq!(garbage.code, 0, "garbage is collected: {garbage:?}");

    let kept = run(&allocating("(local.get $list)"), limit);
    assert_eq!(kept.reason, ExitReason::OutOfMemory, "{kept:?}");
    assert!(kept.message.contains("GC heap out of memory"), "{kept:?}");
}

pub(crate) fn a_complex_component_serves_concurrent_requests() {
    // With the guest's own modules, more core instances than a Python component has.
    let instances = "(core instance (instantiate $empty))".repeat(20);
    let fields =
        format!("(core module $m {FEATURES}) (core instance (instantiate $m)) (core module $empty) {instances}");
    let env = TestEnv::new();
    let server = serve_guest(&server_with(&env, &fields), |_| {});
    check_concurrent_requests(server.port);
}

pub(crate) fn a_component_with_a_large_table_serves_concurrent_requests() {
    let env = TestEnv::new();
    let guest = server_with(&env, &format!("(core module $m {LARGE_TABLE}) (core instance (instantiate $m))"));
    let server = serve_guest(&guest, |_| {});
    check_concurrent_requests(server.port);
    check_interruption(server.port);
}

pub(crate) fn a_server_of_wasi_0_2_can_use_asynchronous_features() {
    let env = TestEnv::new();
    let server = serve_guest(&server_with(&env, "(type (stream u8))"), |spec| spec.cpu_limit_milli = Some(1000));

    check_concurrent_requests(server.port);
    check_interruption(server.port);
}
