//! The choice of the ABI that an artifact is compiled for.

use wasm_host::Abi;
use wasm_host::interfaces::{can_link, messaging};
use wasm_types::{BinaryFormat, EntryPoint};
use wasmtime::{Engine, Result, bail};

use crate::inspect::Artifact;
use crate::{release_candidates, rewind};

/// Compiles an artifact, if possible for [`Abi::Sync`], which is faster at run time.
pub(super) fn precompile(
    bytes: &[u8],
    artifact: &Artifact,
    new_engine: impl Fn(Abi) -> Result<Engine>,
) -> Result<Vec<u8>> {
    let sync_engine = new_engine(Abi::Sync)?;
    if artifact.form == BinaryFormat::Module {
        return sync_engine.precompile_module(bytes);
    }

    let bytes = &super::imports::prepare(bytes)?;
    let bytes = &release_candidates::rename(bytes, artifact)?;
    let async_engine = new_engine(Abi::Async)?;
    let instrumented = prepare_rewinding(bytes, artifact, &async_engine)?;
    let bytes = instrumented.as_deref().unwrap_or(bytes);

    // The host's side of an interface can be asynchronous even if the component uses no asynchronous feature.
    let has_async_host = artifact.is_experimental()
        || artifact.exports.iter().any(|export| messaging::is_async_handler(export))
        || !can_link(&sync_engine, &artifact.imports);

    // This engine refuses such features before it compiles any function. Any other error occurs again below.
    if !has_async_host && let Ok(code) = sync_engine.precompile_component(bytes) {
        return Ok(code);
    }
    async_engine.precompile_component(bytes)
}

/// Returns an HTTP component with the functions for rewinding, unless it has state that they cannot restore.
fn prepare_rewinding(bytes: &[u8], artifact: &Artifact, engine: &Engine) -> Result<Option<Vec<u8>>> {
    // A worker trusts these functions to update the sizes of the memories.
    if let Some(name) = artifact.exports.iter().find(|name| name.starts_with(rewind::EXPORT_PREFIX)) {
        bail!("the name of the export {name} is reserved: rename it");
    }
    let is_server = artifact.entry == EntryPoint::Http;
    Ok(is_server.then(|| rewind::instrument(bytes, engine.get_wasm_features()).ok()).flatten())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use wasm_host::component_linker;

    use super::*;
    use crate::engine::{Compiler, EngineKind, config};
    use crate::linkers::ComponentLinkers;

    fn compile(fields: &str) -> Result<Vec<u8>> {
        let bytes = wat::parse_str(format!("(component {fields})")).unwrap();
        precompile(&bytes, &crate::inspect(&bytes).unwrap(), |abi| Engine::new(&config(EngineKind::Compile, abi)))
    }

    /// Checks that each component is compiled for this ABI, and that a worker can load and link it.
    fn check(expected: Abi, components: &[String]) {
        let linkers = ComponentLinkers::new(Compiler::Optimizing, component_linker).unwrap();
        for fields in components {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&compile(fields).unwrap()).unwrap();

            let (component, linker) = linkers.load(file).unwrap();
            assert_eq!(Abi::of(component.engine()), expected, "{fields}");
            wasm_host::interfaces::link(linker, &component).unwrap();
        }
    }

    fn importing(interface: &str, member: &str) -> String {
        format!(r#"(import "{interface}" (instance {member}))"#)
    }

    fn exporting(interface: &str) -> String {
        format!(r#"(instance $empty) (export "{interface}" (instance $empty))"#)
    }

    const RANDOM: &str = r#"(export "get-random-u64" (func (result u64)))"#;
    const CONNECTION: &str = r#"(export "connection" (type (sub resource)))"#;

    #[test]
    fn components_of_wasi_0_2_get_the_faster_abi() {
        let components = [
            importing("wasi:random/random@0.2.0", RANDOM),
            importing("wasi:random/random@0.2.0-rc-2023-10-18", RANDOM),
            importing("fermyon:spin/sqlite@2.0.0", CONNECTION),
            importing("fermyon:spin/variables@2.0.0", ""),
            importing("wasi:nn/graph@0.2.0", RANDOM),
            exporting("wasmcloud:messaging/handler@0.2.0"),
        ];
        check(Abi::Sync, &components);
    }

    #[test]
    fn asynchronous_features_and_interfaces_get_the_other_one() {
        let components = [
            "(type (stream u8))".to_owned(),
            "(component (core func (canon waitable-set.new)))".to_owned(),
            importing("wasi:random/random@0.3.0", RANDOM),
            importing("wasi:random/random@0.3.0", RANDOM)
                + &importing("wasi:random/random@0.3.0-rc-2026-03-15", RANDOM),
            // Version 3.1 has added asynchronous functions.
            importing("spin:sqlite/sqlite@3.0.0", CONNECTION),
            importing("spin:variables/variables@3.0.0", ""),
            exporting("spin:redis/inbound-redis@3.0.0"),
        ];
        check(Abi::Async, &components);
    }

    #[test]
    fn a_component_cannot_bring_its_own_functions_for_rewinding() {
        let error = compile(&exporting("bireme-rewind-restore0")).unwrap_err();
        assert!(error.to_string().contains("is reserved"), "{error}");
    }

    #[test]
    fn an_invalid_component_is_not_blamed_for_its_asynchronous_features() {
        let error = compile("(type (stream u8)) (core module (func (result i32) i64.const 1))").unwrap_err();
        assert!(format!("{error:#}").contains("type mismatch"), "{error:#}");
    }
}
