//! The cooperative threads of WASI 0.3.

use wasm::{ExitReason, WorkerExit};

use crate::features::{check_concurrent_requests, run, server_with};
use crate::http::serve_guest;
use crate::support::TestEnv;

/// Returns the fields of a component whose core instance `$main` exports `run`. That starts `count` threads, each of which
/// counts itself and then blocks, and fails unless all have run.
fn threads(count: u32) -> String {
    format!(
        r#"(core module $shared (table (export "table") 1 funcref))
        (core instance $shared (instantiate $shared))
        (core type $start (func (param i32)))
        (alias core export $shared "table" (core table $table))
        (core func $new (canon thread.new-indirect $start (core table $table)))
        (core func $switch (canon thread.yield-then-resume))
        (core func $suspend (canon thread.suspend))
        (core module $main
          (import "host" "new" (func $new (param i32 i32) (result i32)))
          (import "host" "switch" (func $switch (param i32) (result i32)))
          (import "host" "suspend" (func $suspend (result i32)))
          (import "shared" "table" (table 1 funcref))
          (global $count (mut i32) (i32.const 0))
          (func $thread (param i32) (global.set $count (i32.add (global.get $count) (i32.const 1))) (drop (call $suspend)))
          (elem (i32.const 0) $thread)
          (func (export "run") (result i32) (local $started i32)
            (loop $more
              (drop (call $switch (call $new (i32.const 0) (i32.const 0))))
              (br_if $more (i32.lt_u (local.tee $started (i32.add (local.get $started) (i32.const 1))) (i32.const {count}))))
            (i32.ne (global.get $count) (i32.const {count}))))
        (core instance $main (instantiate $main (with "shared" (instance $shared))
          (with "host" (instance (export "new" (func $new)) (export "switch" (func $switch)) (export "suspend" (func $suspend))))))"#
    )
}

fn run_threads(count: u32) -> WorkerExit {
    let text = format!(
        r#"(component {} (func $run async (result (result)) (canon lift (core func $main "run")))
          (instance $cli (export "run" (func $run))) (export "wasi:cli/run@0.3.3" (instance $cli)))"#,
        threads(count)
    );
    run(&text, None)
}

pub(crate) fn a_command_runs_threads_up_to_the_limit() {
    let exit = run_threads(2000);
    assert_eq!(exit.code, 0, "{exit:?}");

    let exit = run_threads(20_000);
    assert_eq!(exit.reason, ExitReason::WasmTrap, "{exit:?}");
    assert!(exit.message.contains("too many threads"), "{exit:?}");
}

pub(crate) fn a_server_with_threads_serves_concurrent_requests() {
    let env = TestEnv::new();
    let server = serve_guest(&server_with(&env, &threads(1)), |spec| spec.cpu_limit_milli = Some(1000));
    check_concurrent_requests(server.port);
}
