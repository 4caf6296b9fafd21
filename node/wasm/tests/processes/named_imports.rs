//! Interfaces that are imported under a name (`implements`).

use spin::Composition;
use tempfile::TempDir;
use wasm::{Part, WorkerSpec, compose};

use crate::dependencies::{dependency, read, run, write};
use crate::sql::assert_contains;
use crate::storage::{grant, open_store};
use crate::support::TestEnv;

const GUEST: &str = "named-imports.wasm";

pub(crate) fn each_name_has_its_own_backend_and_needs_its_own_grant() {
    let (env, store) = (TestEnv::new(), TempDir::new().unwrap());
    let with_grants = |spec: &mut WorkerSpec| {
        grant(spec, store.path(), &["default", "red", "blue", "red.wall", "wall", "album"]);
        (spec.grants.databases, spec.grants.publish) = (vec!["orders".to_owned()], vec!["news".to_owned()]);
    };

    let output = run(&env, GUEST, &[], with_grants);
    assert_contains(
        &output,
        &["red: ok", "blue: ok", "random: ok", "blob_store.photos", "message_broker.events", "database.orders"],
    );
    let output = run(&env, GUEST, &["wall"], with_grants);
    assert!(output.contains("red: ok\nblue: refused") && output.contains(r#""blue.wall" denied"#), "{output}");

    let (backends, runtime) = open_store(store.path());
    let color = |label| runtime.block_on(async { backends.key_value_or_default(label).await?.get("color").await });
    let colors = ["red", "blue", "red.wall", "wall", "default"].map(|label| color(label).unwrap().unwrap_or_default());
    assert_eq!(colors, ["red", "blue", "red", "", ""].map(str::as_bytes));
}

/// Returns a command that runs its import `job`.
fn delegate() -> Vec<u8> {
    let text = r#"(component
        (import "job" (implements "wasi:cli/run@0.2.3") (instance $job (export "run" (func (result (result))))))
        (export "wasi:cli/run@0.2.3" (instance $job)))"#;
    wat::parse_str(text).unwrap()
}

pub(crate) fn a_dependency_gets_a_named_import_only_if_it_inherits_its_interface() {
    let (env, store) = (TestEnv::new(), TempDir::new().unwrap());
    for (inherited, expected) in [(&["key_value_stores"][..], "red: refused\nblue: ok"), (&[], "blue: refused")] {
        let dependencies = vec![dependency("wasi:cli", read(GUEST), inherited)];
        let composed = write(&env, &delegate(), &Composition { dependencies, middleware: Vec::new() });
        assert_contains(&run(&env, &composed, &[], |spec| grant(spec, store.path(), &["blue"])), &[expected]);
    }
}

pub(crate) fn an_export_of_the_interface_satisfies_a_named_import() {
    let (env, store, parts) = (TestEnv::new(), TempDir::new().unwrap(), [delegate(), read(GUEST)]);
    let [root, guest] = parts.each_ref().map(|bytes| Part { name: "part", bytes, provides: None });
    let path = env.dir.path().join("composed.wasm");
    std::fs::write(&path, compose(root, &[guest]).unwrap()).unwrap();

    let output = run(&env, path.to_str().unwrap(), &[], |spec| grant(spec, store.path(), &["blue"]));
    assert_contains(&output, &["red: refused\nblue: ok", "random: ok"]);
}
