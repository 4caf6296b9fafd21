//! Tests of isolated compositions, with generated guests.

use wasmtime::component::{Component, Linker, Val};
use wasmtime::{Engine, Store};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use super::super::tests::{NEXT, component, get};
use super::*;

fn dependency(name: &str, source: Vec<u8>, inherits: Inheritance) -> Dependency<Vec<u8>> {
    Dependency { name: name.to_owned(), source, export: None, inherits }
}

fn with_dependencies(root: &[u8], dependencies: Vec<Dependency<Vec<u8>>>) -> Result<Vec<u8>, ComposeError> {
    compose_isolated(root, &Composition { dependencies, middleware: Vec::new() })
}

fn only(item: &str) -> Inheritance {
    Inheritance::Only([item.to_owned()].into())
}

/// A host interface with one function, `call: func(name: string) -> answer`.
struct Capability<'a> {
    interface: &'a str,
    /// The definition of `answer`, and those that it needs.
    types: &'a str,
}

impl Capability<'_> {
    /// Returns a component whose exported functions pass their argument to these imports.
    fn guest(&self, world: &str, calls: &[(&str, &str)]) -> Vec<u8> {
        let Self { interface, types } = self;
        let (name, version) = interface.split_at(interface.find('@').unwrap_or(interface.len()));
        let (package, name) = name.split_once('/').unwrap();
        let members = format!("{types} call: func(name: string) -> answer;");
        let wit = format!(
            "package test:app; interface library {{ {members} }} interface parent {{ {members} delegate: func(name: string) -> answer; }}
             world guest {{ import {interface}; {world} }} package {package}{version} {{ interface {name} {{ {members} }} }}"
        );
        let mut resolve = wit_parser::Resolve::default();
        let package = resolve.push_str("guest.wit", &wit).unwrap();
        let world = resolve.select_world(&[package], None).unwrap();

        let (mut imports, mut exports) = (String::new(), String::new());
        for (index, (export, import)) in calls.iter().enumerate() {
            imports += &format!(r#"(import "{import}" "call" (func (param i32 i32 i32)))"#);
            exports += &format!(
                r#"(func (export "{export}") (param i32 i32) (result i32)
                  (call {index} (local.get 0) (local.get 1) (i32.const 8)) (i32.const 8))"#
            );
        }
        let allocator = r#"(func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
            (i32.shl (memory.grow (i32.add (i32.shr_u (local.get 3) (i32.const 16)) (i32.const 1))) (i32.const 16)))"#;
        let mut module =
            wat::parse_str(format!(r#"(module {imports} (memory (export "memory") 1) {allocator} {exports})"#))
                .unwrap();
        embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
        ComponentEncoder::default().module(&module).unwrap().encode().unwrap()
    }

    /// Lets a parent and its dependency call the host. Returns the dependency's result, or `host` if the host got its call.
    fn call(&self, inherits: Inheritance, argument: &str) -> String {
        let library = self.guest("export library;", &[("test:app/library#call", self.interface)]);
        let calls = [("test:app/parent#call", self.interface), ("test:app/parent#delegate", "test:app/library")];
        let parent = self.guest("import library; export parent;", &calls);
        let composed = with_dependencies(&parent, vec![dependency("test:app/library", library, inherits)]).unwrap();

        let engine = Engine::default();
        let mut linker = Linker::new(&engine);
        linker
            .instance(self.interface)
            .unwrap()
            .func_new("call", |_, _, _, _| Err(wasmtime::format_err!("host")))
            .unwrap();
        let component = Component::new(&engine, composed).unwrap();
        let [of_parent, of_dependency] = ["call", "delegate"].map(|function| {
            let mut store = Store::new(&engine, ());
            let instance = linker.instantiate(&mut store, &component).unwrap();
            let parent = instance.get_export_index(&mut store, None, "test:app/parent");
            let function = instance.get_export_index(&mut store, parent.as_ref(), function).unwrap();
            let (function, mut results) = (instance.get_func(&mut store, function).unwrap(), [Val::Bool(false)]);
            match function.call(&mut store, &[Val::String(argument.to_owned())], &mut results) {
                Ok(()) => text(&results[0]),
                Err(error) if error.root_cause().to_string() == "host" => "host".to_owned(),
                Err(trap) => format!("{trap:?}"),
            }
        });
        assert_eq!(of_parent, "host", "{}", self.interface);
        of_dependency
    }
}

fn text(value: &Val) -> String {
    match value {
        Val::Result(Err(Some(inner))) | Val::Option(Some(inner)) => text(inner),
        Val::Variant(case, Some(payload)) => format!("{case}({})", text(payload)),
        Val::Variant(text, None) | Val::Enum(text) | Val::String(text) => text.clone(),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_dependency_gets_spins_errors_unless_it_inherits_and_its_parent_reaches_the_host() {
    const HOSTS: &str = "allowed_outbound_hosts";
    let store = "variant error { no-such-store, access-denied, other(string) }";
    let other = "variant error { connection-failed(string), other(string), query-failed(u64) }";
    let http = "variant error { HTTP-request-denied, body-size(option<u64>), internal-error(option<string>) }";
    let cases = [
        ("wasi:http/outgoing-handler@0.2.6", HOSTS, http, "internal-error(MESSAGE)"),
        ("wasi:http/outgoing-handler@0.2.0-rc-2023-10-18", HOSTS, http, "internal-error(MESSAGE)"),
        ("wasi:sockets/types@0.3.0", HOSTS, "enum error { unknown, access-denied, timeout }", "access-denied"),
        (
            "fermyon:spin/http",
            HOSTS,
            "enum error { success, destination-not-allowed, runtime-error }",
            "destination-not-allowed",
        ),
        ("fermyon:spin/redis", HOSTS, "enum error { success, error }", "error"),
        ("spin:postgres/postgres@4.2.0", HOSTS, other, "other(MESSAGE)"),
        ("wasi:keyvalue/store@0.2.0-draft2", "key_value_stores", store, "access-denied"),
        ("fermyon:spin/sqlite@2.0.0", "sqlite_databases", store, "access-denied"),
        (
            "fermyon:spin/llm@2.0.0",
            "ai_models",
            "variant error { model-not-supported, runtime-error(string) }",
            "model-not-supported",
        ),
        (
            "fermyon:spin/variables@2.0.0",
            "variables",
            "variant error { undefined(string), other(string) }",
            "undefined(token)",
        ),
        ("wasi:config/store@0.2.0-rc.1", "variables", "variant error { upstream(string), io(string) }", "io(MESSAGE)"),
        ("wasi:blobstore/blobstore@0.2.0-draft", "", "type error = string;", "MESSAGE"),
        ("wasmcloud:messaging/consumer@0.2.0", "", "type error = string;", "MESSAGE"),
        ("example:unknown/thing@1.0.0", "", "variant error { first, last(string) }", "last(MESSAGE)"),
    ];
    for (interface, item, error, expected) in cases {
        let capability = Capability { interface, types: &format!("{error} type answer = result<u64, error>;") };
        let expected =
            expected.replace("MESSAGE", &format!("{:?} is not permitted", interface.split('@').next().unwrap()));
        assert_eq!(capability.call(only("files"), "token"), expected);
        assert_eq!(capability.call(if item.is_empty() { Inheritance::All } else { only(item) }, "token"), "host");
    }
}

#[test]
fn functions_without_an_error_return_nothing_or_trap() {
    let call = |types| Capability { interface: "wasi:cli/environment@0.2.0", types }.call(Inheritance::default(), "");
    assert_eq!(call("type answer = list<tuple<string, string>>;"), "List([])");
    assert_eq!(call("type answer = option<string>;"), "Option(None)");
    let trap = call("type answer = string;");
    assert!(trap.contains("wasi:cli/environment@0.2.0#call is not permitted"), "{trap}");
}

#[test]
fn arguments_can_be_larger_than_the_adapters_memory() {
    let types = "variant error { undefined(string) } type answer = result<string, error>;";
    let name = "x".repeat(200_000);
    let result = Capability { interface: "fermyon:spin/variables@2.0.0", types }.call(Inheritance::default(), &name);
    assert!(result == format!("undefined({name})"));
}

#[test]
fn a_dependency_cannot_use_another_one_that_inherits_more() {
    const LAST: &str = "example:math/last@1.0.0";
    let compose = |first, second| {
        let first = dependency(NEXT, component(Some(LAST), NEXT, 2), first);
        let second = dependency(LAST, component(None, LAST, 3), second);
        with_dependencies(&component(Some(NEXT), NEXT, 1), vec![first, second])
    };
    assert_eq!(get(&compose(only("files"), Inheritance::default()).unwrap(), NEXT), 321);
    assert!(
        matches!(compose(only("files"), only("variables")), Err(ComposeError::Unused { name, .. }) if name == LAST)
    );
}

#[test]
fn an_unrestricted_import_cannot_stand_for_a_denied_one() {
    const CWD: &str = r#"(export "initial-cwd" (func (result (option string))))"#;
    let parent = format!(
        r#"(component (import "wasi:cli/environment@0.2.0" (instance {CWD})) (import "test:app/library" (instance)))"#
    );
    let merged = format!(r#"(import "wasi:random/random@0.2.1" (instance {CWD}))"#);
    for (members, further_import) in [(CWD, ""), ("", merged.as_str())] {
        let text = format!(
            r#"(component (type $shared (instance {members}))
            (import "wasi:cli/environment@0.2.0" (instance (type $shared)))
            (import "wasi:random/random@0.2.0" (instance (type $shared))) {further_import}
            (instance $empty) (export "test:app/library" (instance $empty)))"#
        );
        let library = dependency("test:app", wat::parse_str(text).unwrap(), Inheritance::default());
        let error = with_dependencies(&wat::parse_str(&parent).unwrap(), vec![library]).unwrap_err().to_string();
        assert!(error.contains("share a type") && error.contains("wasi:random/random"), "{error}");
    }
}

#[test]
fn middleware_runs_outermost_first_and_is_isolated() {
    let compose = |root: &[u8], middleware: Vec<Vec<u8>>| {
        let middleware = middleware.into_iter().map(|bytes| dependency("middleware", bytes, Inheritance::default()));
        let dependencies = vec![dependency(NEXT, component(None, NEXT, 4), Inheritance::default())];
        compose_isolated(root, &Composition { dependencies, middleware: middleware.collect() })
    };
    let (root, layer) = (component(Some(NEXT), HANDLER, 3), |digit| component(Some(HANDLER), HANDLER, digit));
    assert_eq!(get(&compose(&root, vec![layer(1), layer(2)]).unwrap(), HANDLER), 4321);

    let greedy = format!(
        r#"(component (import "wasmcloud:secrets/store@2.1.0" (instance (export "get" (func))))
        (import "{HANDLER}" (instance $next (export "get" (func (result u32)))))
        (export "{HANDLER}" (instance $next)) (export "wasi:http/incoming-handler@0.2.0" (instance $next)))"#
    );
    let composed = crate::inspect(&compose(&root, vec![wat::parse_str(greedy).unwrap()]).unwrap()).unwrap();
    assert_eq!((composed.imports, composed.exports), (vec![], vec![HANDLER.to_owned()]));

    let error = |root, layer| compose(root, vec![layer]).unwrap_err().to_string();
    assert!(error(&root, component(None, HANDLER, 1)).starts_with("middleware does not import wasi:http/handler"));
    let without_handler = component(Some(NEXT), NEXT, 3);
    assert!(error(&without_handler, layer(1)).starts_with("the component does not export wasi:http/handler"));
}
