//! Inspection of an artifact: its bytes alone decide, without compiling them and without trusting a manifest.

mod host;
mod preview1;
mod type_only;
mod unsupported;

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use wasm_host::interfaces::spin_http::INBOUND_HTTP;
use wasm_types::{BinaryFormat, EntryPoint};
use wasmparser::{ComponentImport, ComponentTypeRef, Parser, Payload};

use crate::componentize::ModuleOutline;
pub(crate) use host::NEXT_HANDLER;
pub use host::{MissingImport, missing_imports, unimplemented_imports, unprovided_imports};
pub(crate) use host::{is_host_interface, is_wasi};
pub(crate) use preview1::PREVIEW0;
pub(crate) use type_only::TypeIndex;
pub use unsupported::Unsupported;

/// Magic number of every Wasm binary.
const WASM_MAGIC: &[u8] = b"\0asm";

/// Magic number of an ELF file, the format of precompiled Wasm, too.
const ELF_MAGIC: &[u8] = b"\x7fELF";

/// Most imports or exports of an artifact. Real components have tens; the limit keeps a hostile one from filling its
/// image record.
const MAX_NAMES: usize = 10_000;

/// Facts about an artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Artifact {
    /// The format in which it runs. Some modules are converted to components.
    pub form: BinaryFormat,
    /// Imported interfaces of a component (`wasi:io/streams@0.2.0`); `module::name` pairs of a module. Other
    /// vendors' interfaces that have only types are left out, because they need no host.
    pub imports: Vec<String>,
    /// Exported interfaces or functions.
    pub exports: Vec<String>,
    /// Entry point.
    pub entry: EntryPoint,
}

impl Artifact {
    /// Whether it is HTTP middleware, which passes requests on to a next handler.
    #[must_use]
    pub fn is_filter(&self) -> bool {
        self.entry == EntryPoint::Http && self.imports.iter().any(|name| name.starts_with(NEXT_HANDLER))
    }

    fn empty() -> Self {
        Self { form: BinaryFormat::Module, imports: Vec::new(), exports: Vec::new(), entry: EntryPoint::Reactor }
    }

    /// Whether it uses WASI 0.3, whose support in the engine is experimental.
    #[must_use]
    pub fn is_experimental(&self) -> bool {
        self.imports.iter().chain(&self.exports).any(|name| host::is_of_wasi_0_3(name))
    }
}

/// Reason why bytes are no supported artifact.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// Too short for a header.
    #[error("the artifact has {0} bytes and no WebAssembly header: push the .wasm file again")]
    TooShort(usize),
    /// Native code, which would run outside the sandbox.
    #[error(
        "the artifact is an ELF file (a native program or precompiled WebAssembly), which is never loaded from an \
         image: push the portable .wasm file; it is compiled on the node"
    )]
    Native,
    /// The text format.
    #[error("the artifact is WebAssembly text: convert it with `wasm-tools parse` and push the binary .wasm file")]
    Text,
    /// Another format.
    #[error("the artifact is not WebAssembly (it begins with {0:02x?}): push a .wasm module or component")]
    NotWasm([u8; 4]),
    /// A Wasm header, but invalid content.
    #[error("the artifact is damaged or cut off at byte {offset} of {length}: push the .wasm file again")]
    Malformed {
        /// Position of the error.
        offset: u64,
        /// Length of the artifact.
        length: usize,
        /// Error of the parser.
        #[source]
        cause: wasmparser::Error,
    },
    /// Too many imports or exports.
    #[error("the artifact has more than {MAX_NAMES} imports or exports: split it")]
    TooManyNames,
    /// Valid WebAssembly that workers do not run.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
}

/// Reads an artifact's format, imports, exports and entry point.
///
/// # Errors
/// The bytes are no Wasm binary, a damaged one, or one that is [`Unsupported`]. Function bodies are validated by the compiler.
pub fn inspect(bytes: &[u8]) -> Result<Artifact, InspectError> {
    let mut artifact = Artifact::empty();
    read(bytes, &mut artifact)?;
    if artifact.form == BinaryFormat::Module {
        predict_conversion(bytes, &mut artifact)?;
    }
    artifact.entry = entry_point(artifact.form, &artifact.exports);
    unsupported::check_names(&artifact)?;
    Ok(artifact)
}

/// Describes a module that the compiler converts as the resulting component.
fn predict_conversion(module: &[u8], artifact: &mut Artifact) -> Result<(), InspectError> {
    let outline = ModuleOutline::read(module).map_err(|cause| InspectError::Malformed {
        offset: cause.offset(),
        length: module.len(),
        cause,
    })?;
    if !outline.runs_as_component() {
        return Ok(());
    }
    if let Some(version) = outline.unsafe_clang_version() {
        return Err(Unsupported::OldLibc(version.to_owned()).into());
    }

    artifact.form = BinaryFormat::Component;
    artifact.imports = outline.component_imports();
    artifact.exports = outline.component_exports();
    Ok(())
}

/// Returns the imports in the first bytes of an artifact, as far as they can be read. Toolchains put imports first.
#[must_use]
pub fn leading_imports(start: &[u8]) -> Vec<String> {
    let mut artifact = Artifact::empty();
    // Reading ends with an error where the bytes are cut off.
    drop(read(start, &mut artifact));
    artifact.imports
}

/// Returns the names under which a component imports interfaces, each with its interface.
#[must_use]
pub fn named_imports(bytes: &[u8]) -> BTreeMap<String, String> {
    let (mut named, mut depth) = (BTreeMap::new(), 0_usize);
    for payload in Parser::new(0).parse_all(bytes).map_while(Result::ok) {
        match payload {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(section) if depth == 0 => {
                let names = section.into_iter().map_while(Result::ok).map(|import| import.name);
                named.extend(names.filter_map(|name| Some((name.name.to_owned(), name.implements?.to_owned()))));
            }
            _ => {}
        }
    }
    named
}

/// Adds the format, imports and exports to `artifact`.
fn read(bytes: &[u8], artifact: &mut Artifact) -> Result<(), InspectError> {
    check_magic(bytes)?;
    let malformed =
        |cause: wasmparser::Error| InspectError::Malformed { offset: cause.offset(), length: bytes.len(), cause };
    let Artifact { form, imports, exports, .. } = artifact;
    let mut types = TypeIndex::default();
    let mut depth = 0_usize;

    for payload in Parser::new(0).parse_all(bytes) {
        let payload = payload.map_err(malformed)?;
        if unsupported::has_shared_memory(&payload).map_err(malformed)? {
            return Err(Unsupported::Threads.into());
        }
        if depth == 0 {
            types.add(&payload).map_err(malformed)?;
        }
        match payload {
            Payload::Version { encoding, .. } if depth == 0 && encoding == wasmparser::Encoding::Component => {
                *form = BinaryFormat::Component;
            }
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            // The component itself satisfies the imports of nested modules.
            _ if depth > 0 => {}
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    let import = import.map_err(malformed)?;
                    imports.push(format!("{}::{}", import.module, import.name));
                }
            }
            Payload::ExportSection(section) => {
                for export in section {
                    exports.push(export.map_err(malformed)?.name.to_owned());
                }
            }
            Payload::ComponentImportSection(section) => {
                for import in section {
                    let import = import.map_err(malformed)?;
                    if is_listed(&import, &types) {
                        imports.push(interface_of(&import).to_owned());
                    }
                }
            }
            Payload::ComponentExportSection(section) => {
                for export in section {
                    exports.push(export.map_err(malformed)?.name.name.to_owned());
                }
            }
            _ => {}
        }
        if imports.len() > MAX_NAMES || exports.len() > MAX_NAMES {
            return Err(InspectError::TooManyNames);
        }
    }
    Ok(())
}

/// Converts positions of the parser to those in the bytes that it reads.
pub(crate) fn byte_range(range: Range<u64>) -> Range<usize> {
    let index = |position| usize::try_from(position).unwrap_or(usize::MAX);
    index(range.start)..index(range.end)
}

/// Returns the name of an import, or the interface that it implements under a name of its own.
pub(crate) fn interface_of<'a>(import: &ComponentImport<'a>) -> &'a str {
    import.name.implements.unwrap_or(import.name.name)
}

/// Whether an import of a component belongs in [`Artifact::imports`].
fn is_listed(import: &ComponentImport<'_>, types: &TypeIndex) -> bool {
    match import.ty {
        // A type needs no implementation.
        ComponentTypeRef::Type(_) => false,
        ComponentTypeRef::Instance(index) if types.is_type_only(index) => host::is_own_interface(interface_of(import)),
        _ => true,
    }
}

/// Checks the magic number, and recognises other formats.
fn check_magic(bytes: &[u8]) -> Result<(), InspectError> {
    let Some(magic) = bytes.first_chunk::<4>() else {
        return Err(InspectError::TooShort(bytes.len()));
    };
    if magic == WASM_MAGIC {
        return if bytes.len() < 8 { Err(InspectError::TooShort(bytes.len())) } else { Ok(()) };
    }
    if magic == ELF_MAGIC {
        return Err(InspectError::Native);
    }
    let text = bytes.trim_ascii_start();
    if text.starts_with(b"(module") || text.starts_with(b"(component") || text.starts_with(b";;") {
        return Err(InspectError::Text);
    }
    Err(InspectError::NotWasm(*magic))
}

/// Corrects an entry point that was stored by a release that did not know message handlers.
#[must_use]
pub fn updated_entry_point(stored: EntryPoint, form: BinaryFormat, exports: &[String]) -> EntryPoint {
    match (stored, entry_point(form, exports)) {
        (EntryPoint::Command | EntryPoint::Reactor, EntryPoint::Messaging) => EntryPoint::Messaging,
        _ => stored,
    }
}

/// Returns the entry point. A component that handles requests or messages does so even if it also exports a command.
fn entry_point(form: BinaryFormat, exports: &[String]) -> EntryPoint {
    let has = |prefix: &str| exports.iter().any(|name| name.starts_with(prefix));
    match form {
        BinaryFormat::Module if exports.iter().any(|name| name == "_start") => EntryPoint::Command,
        BinaryFormat::Component if has("wasi:http/incoming-handler@0.2.") || has("wasi:http/handler@0.3.") => {
            EntryPoint::Http
        }
        BinaryFormat::Component if exports.iter().any(|name| name == INBOUND_HTTP) => EntryPoint::Http,
        BinaryFormat::Component if exports.iter().any(|name| wasm_host::interfaces::messaging::is_handler(name)) => {
            EntryPoint::Messaging
        }
        BinaryFormat::Component if has("wasi:cli/run@0.2.") || has("wasi:cli/run@0.3.") => EntryPoint::Command,
        BinaryFormat::Module | BinaryFormat::Component => EntryPoint::Reactor,
    }
}

#[cfg(test)]
mod tests;
