//! Valid artifacts, and files that are pushed by mistake.

use super::*;

fn parse(text: &str) -> Artifact {
    inspect(&wat::parse_str(text).unwrap()).unwrap()
}

fn check_rejected(bytes: &[u8], message: &str) {
    let error = inspect(bytes).unwrap_err().to_string();
    assert!(error.contains(message), "{error}");
}

#[test]
fn module_with_start_function_is_a_command() {
    let artifact = parse(
        r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func (param i32))) (import "env" "log" (func))
            (func (export "_start")) (memory (export "memory") 1))"#,
    );
    assert_eq!(artifact.form, BinaryFormat::Module);
    assert_eq!(artifact.entry, EntryPoint::Command);
    assert_eq!(artifact.imports, ["wasi_snapshot_preview1::proc_exit", "env::log"]);
    assert_eq!(artifact.exports, ["_start", "memory"]);
    assert_eq!(missing_imports(&artifact), [MissingImport { name: "env::log".to_owned() }]);
    assert_eq!(parse("(module)").entry, EntryPoint::Reactor);
}

#[test]
fn exports_determine_the_entry_point() {
    let entry = |name: &str| parse(&format!(r#"(component (instance $i) (export "{name}" (instance $i)))"#)).entry;
    assert_eq!(entry("wasi:cli/run@0.2.0"), EntryPoint::Command);
    assert_eq!(entry("wasi:http/incoming-handler@0.2.12"), EntryPoint::Http);
    assert_eq!(entry("wasi:cli/run@0.3.0"), EntryPoint::Command);
    assert_eq!(entry("wasi:http/handler@0.3.0"), EntryPoint::Http);
    assert_eq!(entry("wasmcloud:messaging/handler@0.2.0"), EntryPoint::Messaging);
    assert_eq!(entry("fermyon:spin/inbound-redis"), EntryPoint::Messaging);
    assert_eq!(entry("wasi:http/handler@0.4.0"), EntryPoint::Reactor);
    assert_eq!(entry("example:things/greet"), EntryPoint::Reactor);
}

#[test]
fn imports_of_nested_modules_are_ignored() {
    let artifact = parse(
        r#"(component (import "wasi:cli/stdout@0.2.3" (instance)) (core module (import "inner" "f" (func)) (func (export "g"))))"#,
    );
    assert_eq!(artifact.form, BinaryFormat::Component);
    assert_eq!(artifact.imports, ["wasi:cli/stdout@0.2.3"]);
    assert_eq!(artifact.exports, Vec::<String>::new());
}

#[test]
fn unknown_interfaces_are_missing() {
    let artifact = parse(
        r#"(component (import "wasi:io/streams@0.2.0" (instance)) (import "wasi:io/streams@0.2.99" (instance))
            (import "wasi:http/outgoing-handler@0.2.3" (instance)) (import "wasi:http/handler@0.3.0" (instance))
            (import "example:unknown/store@1.0.0-rc1" (instance)) (import "wasi:io/other@0.2.0" (instance))
            (import "host" (func)))"#,
    );
    let missing: Vec<String> = missing_imports(&artifact).into_iter().map(|import| import.name).collect();
    assert_eq!(missing, ["example:unknown/store@1.0.0-rc1", "wasi:io/other@0.2.0", "host"]);
}

#[test]
fn only_the_packages_of_wasi_itself_make_a_component_experimental() {
    let is_experimental = |name: &str| parse(&format!(r#"(component (import "{name}" (instance)))"#)).is_experimental();
    assert!(is_experimental("wasi:http/types@0.3.0") && is_experimental("wasi:cli/stdout@0.3.0-rc-2026-03-15"));
    assert!(!is_experimental("wasi:otel/tracing@0.3.0") && !is_experimental("wasi:http/types@0.2.3"));
}

#[test]
fn interfaces_of_an_application_are_not_unimplemented() {
    let artifact = parse(
        r#"(component (import "wasmcloud:shop/cart" (instance)) (import "wasmcloud:bus/lattice@1.0.0" (instance))
            (import "wasi:otel/tracing@0.3.0" (instance)) (import "example:shop/cart" (instance)))"#,
    );
    assert_eq!(unimplemented_imports(&artifact), ["wasmcloud:bus/lattice@1.0.0"]);
    assert_eq!(unprovided_imports(&artifact), ["wasmcloud:shop/cart", "example:shop/cart"]);
    assert_eq!(missing_imports(&artifact), [MissingImport { name: "example:shop/cart".to_owned() }]);
}

#[test]
fn other_formats_are_rejected_with_a_remedy() {
    check_rejected(b"", "0 bytes and no WebAssembly header");
    check_rejected(b"\0asm\x01", "5 bytes and no WebAssembly header");
    check_rejected(b"\x7fELF\x02\x01\x01", "precompiled WebAssembly");
    check_rejected(b"(module)", "wasm-tools parse");
    check_rejected(b"#!/bin/sh", "[23, 21, 2f, 62]");
    let whole = wat::parse_str(r#"(module (func (export "_start")))"#).unwrap();
    for length in 9..whole.len() - 1 {
        // Cut between two sections, a file can still be valid.
        if inspect(&whole[..length]).is_err() {
            check_rejected(&whole[..length], "damaged or cut off at byte");
        }
    }
    check_rejected(&whole[..whole.len() - 1], "damaged or cut off at byte");
}

#[test]
fn a_message_handler_that_was_stored_as_a_library_is_corrected() {
    let updated =
        |export: &str| updated_entry_point(EntryPoint::Reactor, BinaryFormat::Component, &[export.to_owned()]);
    assert_eq!(updated("wasmcloud:messaging/handler@0.3.0"), EntryPoint::Messaging);
    assert_eq!(updated("example:things/greet"), EntryPoint::Reactor);
}

fn check_unsupported(text: &str, message: &str) {
    check_rejected(&wat::parse_str(text).unwrap(), message);
}

/// Returns a component that exports empty interfaces with these names.
fn exporting(names: &[&str]) -> String {
    let exports: Vec<String> = names.iter().map(|name| format!(r#"(export "{name}" (instance $i))"#)).collect();
    format!("(component (instance $i) {})", exports.join(" "))
}

#[test]
fn unknown_functions_of_preview1_are_missing() {
    let artifact = parse(
        r#"(module (import "wasi_snapshot_preview1" "sock_open" (func)) (import "wasi_snapshot_preview1" "sock_accept" (func))
            (import "wasi_unstable" "fd_write" (func)) (import "wasi_unstable" "sock_accept" (func)))"#,
    );
    let missing: Vec<String> = missing_imports(&artifact).into_iter().map(|import| import.name).collect();
    assert_eq!(missing, ["wasi_snapshot_preview1::sock_open", "wasi_unstable::sock_accept"]);
}

#[test]
fn interfaces_with_only_types_need_no_host() {
    let bytes = wat::parse_str(
        r#"(component
            (import "example:app/handles" (instance $handles (export "handle" (type (sub resource)))))
            (alias export $handles "handle" (type $handle))
            (import "handle" (type (eq $handle)))
            (import "example:app/model" (instance (type $id u32) (export "id" (type (eq $id)))
                (alias outer 1 $handle (type $outer)) (export "handle" (type (eq $outer)))))
            (import "example:app/calls" (instance (type $id u32) (export "id" (type (eq $id))) (export "f" (func))))
            (import "wasi:clocks/types@0.3.0" (instance (type $time u64) (export "duration" (type (eq $time)))))
            (core module (func (export "f"))))"#,
    )
    .unwrap();
    let listed = ["example:app/handles", "example:app/calls", "wasi:clocks/types@0.3.0"];
    assert_eq!(inspect(&bytes).unwrap().imports, listed);

    let module = bytes.windows(4).rposition(|window| window == WASM_MAGIC).unwrap();
    assert_eq!(leading_imports(&bytes[..module + 10]), listed);
}

#[test]
fn threads_are_refused() {
    check_unsupported("(module (memory 1 1 shared))", "uses threads");
    check_unsupported(r#"(module (import "env" "memory" (memory 1 1 shared)))"#, "uses threads");
    check_unsupported(r#"(module (import "wasi" "thread-spawn" (func)))"#, "uses threads");
    check_unsupported("(component (core module (memory 1 1 shared)))", "uses threads");
}

#[test]
fn modules_are_described_as_the_components_that_they_become() {
    let start = r#"(func (export "_start"))"#;
    let imports = r#"(import "outbound-pg" "query" (func)) (import "wasi_snapshot_preview1" "fd_write" (func))
        (import "wasi_experimental_http" "req" (func))"#;
    for (name, entry) in [("handle-http-request", EntryPoint::Http), ("handle-redis-message", EntryPoint::Messaging)] {
        let artifact = parse(&format!(r#"(module {imports} {start} (func (export "{name}")))"#));
        assert_eq!((artifact.form, artifact.entry), (BinaryFormat::Component, entry));
        assert_eq!(artifact.imports[0], "fermyon:spin/postgres");
        assert_eq!(missing_imports(&artifact), [MissingImport { name: "wasi_experimental_http::req".to_owned() }]);
    }

    let (types, handler) =
        (r#"(@custom "component-type:a" "")"#, r#"(func (export "fermyon:spin/inbound-http#handle-request"))"#);
    assert_eq!(parse(&format!("(module {types} {start} {handler})")).exports, [INBOUND_HTTP]);
    assert_eq!(parse(&format!("(module {types} {start})")).form, BinaryFormat::Module);
    check_unsupported(&format!("(module {start} {handler})"), "without stripping custom sections");

    let old = format!(r#"{start} (@producers (processed-by "clang" "14.0.4 (llvm)"))"#);
    assert_eq!(parse(&format!("(module {old})")).entry, EntryPoint::Command);
    check_unsupported(&format!(r#"(module {old} (@custom "bireme:component" ""))"#), "Clang 14.0.4");

    let both = exporting(&["fermyon:spin/inbound-http", "wasi:http/incoming-handler@0.2.0"]);
    assert_eq!(parse(&both).entry, EntryPoint::Http);
}

#[test]
fn only_the_release_candidates_that_spin_runs_are_entry_points() {
    const JANUARY: &str = "wasi:http/handler@0.3.0-rc-2026-01-06";
    for (name, entry) in [
        ("wasi:http/handler@0.3.0-rc-2026-03-15", EntryPoint::Http),
        ("wasi:cli/run@0.3.0-rc-2026-03-15", EntryPoint::Command),
        ("wasi:http/incoming-handler@0.2.0-rc-2023-10-18", EntryPoint::Http),
        ("wasi:http/incoming-handler@0.2.0-rc-2023-11-10", EntryPoint::Http),
    ] {
        assert_eq!(parse(&exporting(&[name])).entry, entry, "{name}");
    }

    for name in [JANUARY, "wasi:cli/run@0.2.0-rc-2023-12-05"] {
        check_unsupported(&exporting(&[name]), &format!("{name} belongs to a release candidate"));
    }
    check_unsupported(&exporting(&["wasi:cli/run@0.2.0", JANUARY]), JANUARY);
    assert_eq!(parse(&exporting(&[JANUARY, "wasi:http/handler@0.3.0"])).entry, EntryPoint::Http);
}

#[test]
fn a_named_import_is_listed_as_its_interface() {
    let text = r#"(component (import "cache" (implements "wasi:keyvalue/store@0.2.0-draft") (instance)))"#;
    let bytes = wat::parse_str(text).unwrap();
    assert_eq!(inspect(&bytes).unwrap().imports, ["wasi:keyvalue/store@0.2.0-draft"]);
    assert_eq!(named_imports(&bytes)["cache"], "wasi:keyvalue/store@0.2.0-draft");
}
