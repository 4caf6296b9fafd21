//! Imports that link without an implementation.

use wasm::{ExitReason, WorkerExit};

use crate::features::run;

/// Members of an interface that is not implemented. No function has parameters, and all return their result in memory.
const MEMBERS: &str = r#"
    (type $cases (variant (case "denied") (case "other" string) (case "invalid" string)))
    (export "error" (type $error (eq $cases)))
    (export "session" (type $session (sub resource)))
    (export "plain" (func (result (result (error string)))))
    (export "[static]session.open" (func (result (result (own $session) (error $error)))))
    (export "later" (func async (result (result u32 (error $error)))))
    (export "infallible" (func (result string)))
    (export "no-message" (func (result (result u32 (error u32)))))"#;

fn call(function: &str, bytes: &[(u32, usize)]) -> WorkerExit {
    call_in("wasi:nn/first@0.1.0", "", function, bytes)
}

/// Runs a command that calls `function` of an interface with further members. The result is at address 0. The command
/// fails unless the memory then has these bytes.
pub(crate) fn call_in(interface: &str, members: &str, function: &str, bytes: &[(u32, usize)]) -> WorkerExit {
    let condition = has_bytes(bytes);
    let text = format!(
        r#"(component
          (import "{interface}" (instance $first {MEMBERS} {members}))
          (alias export $first "session" (type $session))
          (import "wasi:nn/second@0.1.0" (instance
            (alias outer 1 $session (type $outer)) (export "session" (type $used (eq $outer)))
            (export "close" (func (param "session" (own $used))))))
          (import "example:app/model" (instance (type $id u32) (export "id" (type (eq $id)))
            (alias outer 1 $session (type $outer)) (export "session" (type (eq $outer)))))
          (core module $memory (memory (export "memory") 1)
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 256)))
          (core instance $memory (instantiate $memory))
          (alias core export $memory "memory" (core memory $shared))
          (alias core export $memory "realloc" (core func $realloc))
          (core func $call (canon lower (func $first "{function}") (memory $shared) (realloc $realloc)))
          (core module $main (import "host" "call" (func $call (param i32))) (import "memory" "memory" (memory 1))
            (func (export "run") (result i32) (call $call (i32.const 0)) (i32.eqz {condition})))
          (core instance $main (instantiate $main
            (with "host" (instance (export "call" (func $call)))) (with "memory" (instance $memory))))
          (func $run async (result (result)) (canon lift (core func $main "run")))
          (instance $cli (export "run" (func $run)))
          (export "wasi:cli/run@0.3.0" (instance $cli)))"#
    );
    run(&text, None)
}

fn message(function: &str) -> String {
    format!("wasi:nn/first@0.1.0#{function} is not implemented by Bireme")
}

/// Returns the condition that the result has these bytes at these addresses.
fn has_bytes(bytes: &[(u32, usize)]) -> String {
    bytes.iter().fold("(i32.const 1)".to_owned(), |others, (address, value)| {
        format!("(i32.and {others} (i32.eq (i32.load8_u (i32.const {address})) (i32.const {value})))")
    })
}

pub(crate) fn calls_return_an_error_that_names_the_function() {
    // An error, and the length of its string.
    let exit = call("plain", &[(0, 1), (8, message("plain").len())]);
    assert_eq!(exit.code, 0, "{exit:?}");

    for function in ["[static]session.open", "later"] {
        // An error, its case `other`, and the length of its string.
        let exit = call(function, &[(0, 1), (4, 1), (12, message(function).len())]);
        assert_eq!(exit.code, 0, "{function}: {exit:?}");
    }
}

pub(crate) fn calls_trap_if_no_error_can_hold_the_message() {
    for function in ["infallible", "no-message"] {
        let exit = call(function, &[]);
        assert_eq!(exit.reason, ExitReason::WasmTrap, "{exit:?}");
        assert!(exit.message.starts_with(&message(function)), "{exit:?}");
    }
}
