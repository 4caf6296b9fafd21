//! Guests of WASI's release candidates, which have the same grants as current ones.

use std::sync::mpsc::{Receiver, channel};

use backends::default_store::Location;
use wasm::{inspect, missing_imports, unimplemented_imports};
use wasm_encoder::reencode::{ReencodeComponent, RoundtripReencoder};
use wasm_encoder::{Component, ComponentExportSection, ComponentImportSection, RawSection};
use wasmparser::{BinaryReader, ComponentExportSectionReader, ComponentImportSectionReader};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use crate::http::{post, serve_guest, upstream_server};
use crate::storage::{check, grant};
use crate::support::{TestEnv, fixture, spec};
use crate::worker::Worker;

const NOVEMBER: &str = "@0.2.0-rc-2023-11-10";
const MARCH: &str = "@0.3.0-rc-2026-03-15";

/// Writes a guest whose imports are all reported as implemented, and returns its path.
fn write(env: &TestEnv, bytes: &[u8]) -> String {
    let artifact = inspect(bytes).unwrap();
    assert!(artifact.exports.iter().any(|name| name.contains("-rc-")), "{artifact:?}");
    assert_eq!((missing_imports(&artifact), unimplemented_imports(&artifact)), (vec![], vec![]));

    let path = env.dir.path().join("guest.wasm");
    std::fs::write(&path, bytes).unwrap();
    path.to_str().unwrap().to_owned()
}

fn october_guest(env: &TestEnv) -> String {
    let mut resolve = wit_parser::Resolve::default();
    let package = resolve.push_str("october.wit", include_str!("release_candidates/october.wit")).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();

    let text = include_str!("release_candidates/october.wat").replace("@rc", "@0.2.0-rc-2023-10-18");
    let mut module = wat::parse_str(text).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    write(env, &ComponentEncoder::default().module(&module).unwrap().encode().unwrap())
}

/// Writes a committed guest with the imports and exports of a candidate instead of those of its release.
fn with_version(env: &TestEnv, guest: &str, version: &str) -> String {
    const HEADER: usize = 8;
    const IMPORTS: u8 = 10;
    const EXPORTS: u8 = 11;
    let rename = |name: &str| match name.split_once(&version[.."@0.2.".len()]) {
        // This guest reads trailers, with the one function whose type has changed since November.
        Some(("wasi:http/types", _)) if guest == "http-cases.wasm" => name.to_owned(),
        Some((interface, patch)) if name.starts_with("wasi:") && !patch.contains('-') => {
            format!("{interface}{version}")
        }
        _ => name.to_owned(),
    };

    let bytes = std::fs::read(fixture(guest)).unwrap();
    let (mut reader, mut component) = (BinaryReader::new(&bytes[HEADER..], 0), Component::new());
    while !reader.eof() {
        let (id, length) = (reader.read_u8().unwrap(), reader.read_var_u32().unwrap());
        let data = reader.read_bytes(length as usize).unwrap();
        if id == IMPORTS {
            let mut section = ComponentImportSection::new();
            for import in ComponentImportSectionReader::new(BinaryReader::new(data, 0)).unwrap().into_iter().flatten() {
                section.import(
                    rename(import.name.name).as_str(),
                    RoundtripReencoder.component_type_ref(import.ty).unwrap(),
                );
            }
            component.section(&section);
        } else if id == EXPORTS {
            let mut section = ComponentExportSection::new();
            for export in ComponentExportSectionReader::new(BinaryReader::new(data, 0)).unwrap().into_iter().flatten() {
                section.export(rename(export.name.name).as_str(), export.kind.into(), export.index, None);
            }
            component.section(&section);
        } else {
            component.section(&RawSection { id, data });
        }
    }
    write(env, &component.finish())
}

/// Starts a server that answers one request. Returns its address, and a receiver of that request.
fn upstream() -> (String, Receiver<String>) {
    let ((sender, requests), (respond, responses)) = (channel(), channel());
    respond.send(()).unwrap();
    (format!("127.0.0.1:{}", upstream_server(sender, responses)), requests)
}

pub(crate) fn october_reaches_only_granted_hosts_and_stores() {
    let (env, store, (host, requests)) = (TestEnv::new(), tempfile::tempdir().unwrap(), upstream());
    let server = serve_guest(&october_guest(&env), |spec| {
        spec.grants.outgoing_hosts = vec![host.clone()];
        grant(spec, store.path(), &["default"]);
    });

    check(&server, &format!("/h/{host}"), "", 203, &host);
    let request = requests.recv().unwrap();
    assert!(request.contains("x-old: yes") && !request.contains("host: yes"), "{request}");
    check(&server, "/h/127.0.0.1:1", "", 502, "ErrorCode::HttpRequestDenied");

    check(&server, "/s/default", "", 200, "default");
    check(&server, "/s/other", "", 402, "other");
}

pub(crate) fn november_and_march_reach_only_granted_hosts() {
    for (guest, version) in [("http-cases.wasm", NOVEMBER), ("preview3-http.wasm", MARCH)] {
        let (env, (host, _requests)) = (TestEnv::new(), upstream());
        let server =
            serve_guest(&with_version(&env, guest, version), |spec| spec.grants.outgoing_hosts = vec![host.clone()]);

        assert_eq!(post(server.port, &format!("/call?{host}"), "").1, "status 203");
        assert_eq!(post(server.port, "/call?127.0.0.1:1", "").1, "ErrorCode::HttpRequestDenied");
    }
}

pub(crate) fn november_and_march_open_only_granted_databases() {
    let (env, store) = (TestEnv::new(), tempfile::tempdir().unwrap());
    let grant = |spec: &mut wasm::WorkerSpec| {
        spec.grants.databases = vec!["default".to_owned()];
        spec.backends.default_store = Some(Location::Directory(store.path().to_owned()));
    };

    let server = serve_guest(&with_version(&env, "sql-http.wasm", NOVEMBER), grant);
    assert_eq!(post(server.port, "/sqlite", "SELECT 7").1.trim_end(), "7");
    assert_eq!(post(server.port, "/sqlite?other", "SELECT 7").1.trim_end(), "access-denied");
    drop(server);

    let command = with_version(&env, "sql-async.wasm", MARCH);
    for (label, output) in [("default", "7\n"), ("other", "access-denied\n")] {
        let mut spec = spec(&command);
        spec.args.extend(["sqlite", label, "SELECT 7"].map(str::to_owned));
        grant(&mut spec);
        assert_eq!(Worker::start(&spec, env.compiled(&command)).wait_exit().stdout, output);
    }
}
