//! Builds guests that call `wasi:otel` with arguments that are written in JSON.
//!
//! A missing field is zero or empty, and a variant is an object with one member. The strings [`OUTER_TRACE`] and
//! [`OUTER_SPAN`] are replaced with the result of `outer-span-context`.

use serde_json::Value;
use wasm::Part;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::{Resolve, SizeAlign, Type, TypeDefKind};

use crate::support::{TestEnv, fixture};

pub(super) const WIT: &str = include_str!("otel.wit");
pub(super) const OUTER_TRACE: &str = "$trace";
pub(super) const OUTER_SPAN: &str = "$span";

/// Address of the arguments. Before it are the outer context at 0, other results at 64, and the heap from 1024.
const DATA: usize = 1 << 16;

/// The entry point of a guest.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Command,
    /// Wraps `http-cases`.
    Http2,
    /// Wraps `preview3-http`.
    Http3,
}

/// A guest under construction.
pub(super) struct Guest {
    kind: Kind,
    resolve: Resolve,
    sizes: SizeAlign,
    version: String,
    data: Vec<u8>,
    code: String,
}

impl Guest {
    pub(super) fn new(kind: Kind, wit: &str) -> Self {
        let (directory, packages) = match kind {
            Kind::Http3 => ("wasi-0.3", "clocks random filesystem sockets cli http"),
            _ => ("wasi", "io clocks random filesystem sockets cli http"),
        };
        let mut resolve = Resolve::default();
        for package in packages.split(' ') {
            let text = std::fs::read_to_string(fixture(&format!("../{directory}/{package}.wit"))).unwrap();
            resolve.push_str(package, &text.replace("@0.2.3", "@0.2.12")).unwrap();
        }
        let package = resolve.push_str("otel.wit", wit).unwrap();
        let version = resolve.packages[package].name.version.as_ref().unwrap().to_string();

        let mut sizes = SizeAlign::default();
        // The sizes do not depend on the world unless it has 64-bit pointers.
        let empty = resolve.push_str("empty.wit", "package test:empty; world empty {}").unwrap();
        sizes.fill(&resolve, resolve.select_world(&[empty], None).unwrap()).unwrap();
        Self { kind, resolve, sizes, version, data: Vec::new(), code: "(call $outer (i32.const 0))".to_owned() }
    }

    /// Starts a span, calls the wrapped server if there is one, and ends the span.
    pub(super) fn span(mut self, span: &Value) -> Self {
        let address = self.argument("span-data", span);
        let context = flatten(address, &["0", "4", "8", "12", "16b", "17b", "20", "24"]);
        let handle = match self.kind {
            Kind::Command => "",
            Kind::Http2 => "(call $handle (local.get 0) (local.get 1))",
            Kind::Http3 => "(call $handle (local.get 0) (i32.const 128))",
        };
        self.code += &format!("(call $start {context}) {handle} (call $end (i32.const {address}))");
        self
    }

    pub(super) fn log(mut self, log: &Value) -> Self {
        let address = self.argument("log-record", log);
        self.code += &format!("(call $emit (i32.const {address}))");
        self
    }

    /// Exports metrics, and traps if that fails.
    pub(super) fn metrics(mut self, metrics: &Value) -> Self {
        let arguments = flatten(self.argument("resource-metrics", metrics), &["0", "4", "8b", "12", "16", "20", "24"]);
        self.code +=
            &format!("(call $export {arguments} (i32.const 64)) (if (i32.load8_u (i32.const 64)) (then unreachable))");
        self
    }

    /// Repeats all calls so far.
    pub(super) fn repeated(mut self, times: u32) -> Self {
        let next = "(local.tee $round (i32.add (local.get $round) (i32.const 1)))";
        self.code = format!("(loop $again {} (br_if $again (i32.lt_u {next} (i32.const {times}))))", self.code);
        self
    }

    /// Writes the component, and returns its path.
    pub(super) fn write(mut self, env: &TestEnv) -> String {
        let (interface, function, signature, result, server) = match self.kind {
            Kind::Command => ("wasi:cli/run@0.2.12", "run", "(result i32)", "(i32.const 0)", None),
            Kind::Http2 => {
                ("wasi:http/incoming-handler@0.2.12", "handle", "(param i32 i32)", "", Some("http-cases.wasm"))
            }
            Kind::Http3 => (
                "wasi:http/handler@0.3.0",
                "handle",
                "(param i32) (result i32)",
                "(i32.const 128)",
                Some("preview3-http.wasm"),
            ),
        };
        let (version, code) = (&self.version, &self.code);
        let mut functions = self.resolve.interfaces.iter().flat_map(|(_, interface)| interface.functions.keys());
        let outer = functions.find(|name| name.ends_with("-span-context")).unwrap();
        let handle = server.map(|_| format!(r#"(import "{interface}" "handle" (func $handle (param i32 i32)))"#));
        let data: Vec<String> = self.data.iter().map(|byte| format!("\\{byte:02x}")).collect();
        let mut module = wat::parse_str(format!(
            r#"(module {}
              (import "wasi:otel/tracing@{version}" "{outer}" (func $outer (param i32)))
              (import "wasi:otel/tracing@{version}" "on-start" (func $start (param i32 i32 i32 i32 i32 i32 i32 i32)))
              (import "wasi:otel/tracing@{version}" "on-end" (func $end (param i32)))
              (import "wasi:otel/logs@{version}" "on-emit" (func $emit (param i32)))
              (import "wasi:otel/metrics@{version}" "export" (func $export (param i32 i32 i32 i32 i32 i32 i32 i32)))
              (memory (export "memory") 32)
              (data (i32.const {DATA}) "{}")
              (global $heap (mut i32) (i32.const 1024))
              (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (global.get $heap)
                (global.set $heap (i32.add (global.get $heap) (i32.and (i32.add (local.get 3) (i32.const 7)) (i32.const -8)))))
              (func (export "{interface}#{function}") {signature} (local $round i32) {code} {result}))"#,
            handle.unwrap_or_default(),
            data.concat()
        ))
        .unwrap();

        let imports = ["tracing", "logs", "metrics"].map(|name| format!("import wasi:otel/{name}@{version};")).concat();
        let next = server.map(|_| format!("import {interface};")).unwrap_or_default();
        let world = format!("package test:guest; world guest {{ {imports} {next} export {interface}; }}");
        let package = self.resolve.push_str("guest.wit", &world).unwrap();
        let world = self.resolve.select_world(&[package], None).unwrap();
        embed_component_metadata(&mut module, &self.resolve, world, StringEncoding::UTF8, false).unwrap();
        let mut bytes = ComponentEncoder::default().module(&module).unwrap().encode().unwrap();

        if let Some(name) = server {
            let server = Part { name, bytes: &std::fs::read(fixture(name)).unwrap(), provides: None };
            bytes = wasm::compose(Part { name: "wrapper", bytes: &bytes, provides: None }, &[server]).unwrap();
        }
        let path = env.dir.path().join("otel.wasm");
        std::fs::write(&path, bytes).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn argument(&mut self, name: &str, value: &Value) -> usize {
        let (id, _) =
            self.resolve.types.iter().find(|(_, definition)| definition.name.as_deref() == Some(name)).unwrap();
        let address = self.allocate(self.sizes.size(&Type::Id(id)).size_wasm32());
        self.store(address, Type::Id(id), value);
        address
    }

    fn allocate(&mut self, size: usize) -> usize {
        let start = self.data.len().next_multiple_of(8);
        self.data.resize(start + size, 0);
        DATA + start
    }

    fn put(&mut self, address: usize, bytes: &[u8]) {
        self.data[address - DATA..][..bytes.len()].copy_from_slice(bytes);
    }

    /// Allocates the content of a string or list, and returns its address.
    fn put_slice(&mut self, address: usize, length: usize, item_size: usize) -> usize {
        let content = self.allocate(length * item_size);
        self.put(address, &[content, length].map(|number| u32::try_from(number).unwrap().to_le_bytes()).concat());
        content
    }

    /// Stores a value as the canonical ABI prescribes.
    fn store(&mut self, address: usize, ty: Type, value: &Value) {
        match (ty, value) {
            (_, Value::Null) => {}
            (Type::Id(id), _) => self.store_defined(address, &self.resolve.types[id].kind.clone(), value),
            (Type::String, Value::String(text)) if [OUTER_TRACE, OUTER_SPAN].contains(&text.as_str()) => {
                let source = if text == OUTER_TRACE { 0 } else { 8 };
                self.code += &format!("(i64.store (i32.const {address}) (i64.load (i32.const {source})))");
            }
            (Type::String, Value::String(text)) => {
                let content = self.put_slice(address, text.len(), 1);
                self.put(content, text.as_bytes());
            }
            (Type::Bool, Value::Bool(flag)) => self.put(address, &[(*flag).into()]),
            (Type::F64, Value::Number(number)) => self.put(address, &number.as_f64().unwrap().to_le_bytes()),
            (_, Value::Number(number)) => {
                let size = self.sizes.size(&ty).size_wasm32();
                self.put(address, &number.as_i128().unwrap().to_le_bytes()[..size]);
            }
            _ => panic!("{value} is no {ty:?}"),
        }
    }

    fn store_defined(&mut self, address: usize, kind: &TypeDefKind, value: &Value) {
        let members: Vec<(Type, &Value)> = match kind {
            TypeDefKind::Type(ty) => vec![(*ty, value)],
            TypeDefKind::Record(record) => record.fields.iter().map(|field| (field.ty, &value[&field.name])).collect(),
            TypeDefKind::Tuple(tuple) => tuple.types.iter().copied().zip(value.as_array().unwrap()).collect(),
            TypeDefKind::Flags(_) => vec![(Type::Bool, value)],
            TypeDefKind::Option(ty) => vec![(Type::Bool, &Value::Bool(true)), (*ty, value)],
            TypeDefKind::Enum(cases) => {
                let index = cases.cases.iter().position(|case| *value == case.name).unwrap();
                return self.put(address, &[index.try_into().unwrap()]);
            }
            TypeDefKind::Variant(variant) => {
                let (index, case) =
                    variant.cases.iter().enumerate().find(|(_, case)| value.get(&case.name).is_some()).unwrap();
                let offset =
                    self.sizes.payload_offset(variant.tag(), variant.cases.iter().map(|case| case.ty.as_ref()));
                self.put(address, &[index.try_into().unwrap()]);
                return self.store(address + offset.size_wasm32(), case.ty.unwrap_or(Type::Bool), &value[&case.name]);
            }
            TypeDefKind::List(ty) => {
                let (items, size) = (value.as_array().unwrap(), self.sizes.size(ty).size_wasm32());
                let content = self.put_slice(address, items.len(), size);
                return items
                    .iter()
                    .enumerate()
                    .for_each(|(index, item)| self.store(content + index * size, *ty, item));
            }
            other => panic!("{other:?}"),
        };

        let offsets = self.sizes.field_offsets(members.iter().map(|(ty, _)| ty));
        for ((offset, _), (ty, value)) in offsets.into_iter().zip(&members) {
            self.store(address + offset.size_wasm32(), *ty, value);
        }
    }
}

/// Returns the instructions that load a record's members. A `b` after an offset marks a single byte.
fn flatten(address: usize, offsets: &[&str]) -> String {
    let load = |offset: &&str| match offset.strip_suffix('b') {
        Some(offset) => format!("(i32.load8_u offset={offset} (i32.const {address}))"),
        None => format!("(i32.load offset={offset} (i32.const {address}))"),
    };
    offsets.iter().map(load).collect()
}
