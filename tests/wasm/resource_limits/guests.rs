//! Wasm guests in text format that exhaust resources.

use std::fmt::Write as _;

use registry_client::image_builder::{WasmComponent, wasm_artifact};

use crate::support::images::Images;

/// Publishes a guest in text format and returns the reference.
pub(crate) fn publish(images: &Images, name: &str, text: &str) -> String {
    let bytes = wat::parse_str(text).unwrap();
    let component = text.starts_with("(component").then(WasmComponent::default);
    images.publish(name, &wasm_artifact(&images.blobs, &bytes, component).unwrap())
}

/// A small function that is very expensive to compile: many locals live across many branches.
pub(crate) fn compile_bomb() -> String {
    branches(2000, 40_000)
}

/// A command that takes seconds to compile and ends at once.
pub(crate) fn slow_to_compile() -> String {
    branches(800, 8000)
}

fn branches(locals: usize, branches: usize) -> String {
    let mut text = format!("(module (func (export \"_start\") (local {}) (block\n", "i32 ".repeat(locals));
    for step in 0..branches {
        let (from, to) = (step % locals, (step * 7 + 3) % locals);
        let sum = format!("local.get {from} local.get 0 i32.add local.set {to}");
        writeln!(text, "{sum} (block local.get {to} br_if 0 local.get 0 br_if 1)").unwrap();
    }
    text.push_str(")))");
    text
}

/// A command whose start function never returns.
pub(crate) const ENDLESS_START: &str = r#"
(module
  (func $spin (loop (br 0)))
  (start $spin)
  (func (export "_start")))"#;

/// A command with endless recursion.
pub(crate) const RECURSION: &str = r#"
(module $deep
  (func $down (param i32) (result i32) (i32.add (call $down (i32.add (local.get 0) (i32.const 1))) (i32.const 1)))
  (func (export "_start") (drop (call $down (i32.const 0)))))"#;

/// Grows a table by 625,000 elements at a time until this fails; the exit code is the number of successes.
pub(crate) const TABLE: &str = r#"
(module
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (table $t 0 funcref)
  (func (export "_start") (local $times i32)
    (loop $more
      (if (i32.ne (table.grow $t (ref.null func) (i32.const 625000)) (i32.const -1))
        (then (local.set $times (i32.add (local.get $times) (i32.const 1))) (br $more))))
    (call $exit (local.get $times))))"#;

/// Writes 96 MiB each to standard output and standard error, and exits with code 5.
pub(crate) const FLOOD: &str = r#"
(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 2)
  (func (export "_start") (local $times i32)
    (memory.fill (i32.const 64) (i32.const 120) (i32.const 49152))
    (i32.store8 (i32.const 49215) (i32.const 10))
    (i32.store (i32.const 0) (i32.const 64))
    (i32.store (i32.const 4) (i32.const 49152))
    (loop $more
      (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))
      (drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 8)))
      (local.set $times (i32.add (local.get $times) (i32.const 1)))
      (br_if $more (i32.lt_u (local.get $times) (i32.const 2048))))
    (call $exit (i32.const 5))))"#;

/// Opens the first preopened directory until this fails, and exits with the `errno` of preview 1.
pub(crate) const DESCRIPTORS: &str = r#"
(module
  (import "wasi_snapshot_preview1" "path_open"
    (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) ".")
  (func (export "_start") (local $error i32)
    (loop $more
      (local.set $error (call $open (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 2)
        (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 16)))
      (br_if $more (i32.eqz (local.get $error))))
    (call $exit (local.get $error))))"#;

/// A command that calls a function of the host forever and keeps the resources that it returns. Their type may be defined in
/// another interface than the function.
pub(crate) fn hoarder(function: &HostFunction) -> String {
    let HostFunction { resource_interface, resource, interface, name, takes_duration } = *function;
    let (parameter, core_parameter, argument) = match takes_duration {
        true => ("(param \"when\" u64)", "(param i64)", "(i64.const 3600000000000)"),
        false => ("", "", ""),
    };
    let import = if resource_interface == interface {
        format!(
            "(import \"{resource_interface}\" (instance $source (export \"{resource}\" (type $r (sub resource)))
               (export \"{name}\" (func {parameter} (result (own $r))))))"
        )
    } else {
        format!(
            "(import \"{resource_interface}\" (instance $home (export \"{resource}\" (type (sub resource)))))
             (alias export $home \"{resource}\" (type $kept))
             (import \"{interface}\" (instance $source (alias outer 1 $kept (type $outer))
               (export \"{resource}\" (type $r (eq $outer))) (export \"{name}\" (func {parameter} (result (own $r))))))"
        )
    };
    format!(
        "(component {import}
           (core func $make (canon lower (func $source \"{name}\")))
           (core module $hoarder
             (import \"host\" \"make\" (func $make {core_parameter} (result i32)))
             (func $hoard (export \"run\") (result i32) (loop $more (drop (call $make {argument})) (br $more)) (i32.const 0)))
           (core instance $guest (instantiate $hoarder (with \"host\" (instance (export \"make\" (func $make))))))
           (func $run (result (result)) (canon lift (core func $guest \"run\")))
           (instance $entry (export \"run\" (func $run)))
           (export \"wasi:cli/run@0.2.0\" (instance $entry)))"
    )
}

/// A function of the host that returns a resource.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostFunction {
    /// Interface that defines the resource.
    pub(crate) resource_interface: &'static str,
    pub(crate) resource: &'static str,
    /// Interface that defines the function.
    pub(crate) interface: &'static str,
    pub(crate) name: &'static str,
    /// Whether the function takes a number of nanoseconds.
    pub(crate) takes_duration: bool,
}

/// Functions that return three kinds of resources.
pub(crate) const HOST_RESOURCES: [(&str, HostFunction); 3] = [
    (
        "pollables",
        HostFunction {
            resource_interface: "wasi:io/poll@0.2.0",
            resource: "pollable",
            interface: "wasi:clocks/monotonic-clock@0.2.0",
            name: "subscribe-duration",
            takes_duration: true,
        },
    ),
    (
        "streams",
        HostFunction {
            resource_interface: "wasi:io/streams@0.2.0",
            resource: "output-stream",
            interface: "wasi:cli/stdout@0.2.0",
            name: "get-stdout",
            takes_duration: false,
        },
    ),
    (
        "headers",
        HostFunction {
            resource_interface: "wasi:http/types@0.2.0",
            resource: "fields",
            interface: "wasi:http/types@0.2.0",
            name: "[constructor]fields",
            takes_duration: false,
        },
    ),
];
