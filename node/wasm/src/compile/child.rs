//! The compile role: standard input to standard output, confined.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::sync::Arc;

use confinement::seccomp::{Filter, compiler_profile};
use confinement::{ConfinementError, Policy};
use std_ext::error_chain;
use wasm_host::Abi;
use wasm_types::BinaryFormat;
use wasmtime::Engine;

use super::abi::precompile;
use super::functions::FunctionCache;
use super::process_limits::Limits;
use super::snapshot::Separated;
use super::{BASELINE_ARGUMENT, SEPARATE_ARGUMENT, features};
use crate::componentize::{componentize, is_module};
use crate::engine::{Compiler, EngineKind, config_for};
use crate::inspect::inspect;

/// Exit code for an artifact that the compiler refuses; the reason is on standard error.
pub(super) const INVALID: i32 = 3;

/// Exit code of a child that could not open its files or confine itself.
const UNPREPARED: i32 = 4;

/// Exit code for a valid artifact that needs further features; their names are on standard error.
pub(super) const MISSING_FEATURES: i32 = 5;

/// Number of arguments that are [`Limits`].
const LIMIT_ARGUMENTS: usize = 4;

/// The state of an incremental compilation.
struct Incremental {
    functions: Arc<FunctionCache>,
    output: File,
}

/// Main function of the role. The arguments after the role's name are [`Limits`]. `--baseline` or `--separate` can follow. For an
/// incremental compilation, the paths of the next and, if there are any, the previous functions follow.
///
/// Returns the exit code, from which the parent learns the kind of a failure.
#[must_use]
pub fn child_main() -> i32 {
    let (limits, compiler, incremental) = match prepare() {
        Ok(prepared) => prepared,
        Err(reason) => return fail_with(UNPREPARED, &reason),
    };
    let Some(compiler) = compiler else {
        return separate_stdin(&limits).map_or_else(|error| fail_with(1, &error.to_string()), |()| 0);
    };
    let mut bytes = Vec::new();
    if let Err(reason) = compile_stdin(&mut bytes, &limits, compiler, incremental.as_ref()) {
        let engine = Engine::new(&config_for(EngineKind::Compile, compiler, Abi::Async));
        let missing = engine.map(|engine| features::missing(&bytes, engine.get_wasm_features())).unwrap_or_default();
        return match missing.as_slice() {
            [] => fail_with(INVALID, &reason),
            names => fail_with(MISSING_FEATURES, &names.join(", ")),
        };
    }

    match incremental.map_or(Ok(()), |Incremental { functions, output }| functions.write(output)) {
        Ok(()) => 0,
        Err(error) => fail_with(1, &format!("cannot write the compiled functions: {error}")),
    }
}

/// Opens the files that the arguments name, and confines this process. There is no compiler for `--separate`.
fn prepare() -> Result<(Limits, Option<Compiler>, Option<Incremental>), String> {
    let mut arguments = std::env::args_os().skip(2).peekable();
    let numbers: Vec<String> = arguments.by_ref().take(LIMIT_ARGUMENTS).flat_map(OsString::into_string).collect();
    let limits = Limits::from_args(&numbers).ok_or("expected the compiler's limits as numbers")?;
    let is_baseline = arguments.next_if(|argument| argument == BASELINE_ARGUMENT).is_some();
    let compiler = if is_baseline { Compiler::Baseline } else { Compiler::Optimizing };
    let compiler = arguments.next_if(|argument| argument == SEPARATE_ARGUMENT).is_none().then_some(compiler);

    let mut incremental = None;
    if let Some(next) = arguments.next() {
        let output = File::create(&next).map_err(|error| format!("cannot create {}: {error}", next.display()))?;
        // Another process may have removed the file from the cache. All functions are then compiled.
        let previous = arguments.next().and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
        incremental = Some(Incremental { functions: Arc::new(FunctionCache::parse(previous.into())), output });
    }

    confine(&limits).map_err(|error| format!("cannot confine the compiler: {}", error_chain(&error)))?;
    Ok((limits, compiler, incremental))
}

fn confine(limits: &Limits) -> Result<(), ConfinementError> {
    limits.confine(&Policy::isolated(&Filter::compile(&compiler_profile())?.keeping_speculation()))
}

/// Writes the template and the memory of the artifact on standard input to standard output, if it has them.
fn separate_stdin(limits: &Limits) -> std::io::Result<()> {
    let mut bytes = Vec::new();
    std::io::stdin().lock().take(limits.input).read_to_end(&mut bytes)?;
    let mut output = std::io::stdout().lock();
    output.write_all(&Separated::of(&bytes).map_or_default(Separated::encode)).and_then(|()| output.flush())
}

/// Reads standard input into `bytes`, and compiles it to standard output.
fn compile_stdin(
    bytes: &mut Vec<u8>,
    limits: &Limits,
    compiler: Compiler,
    incremental: Option<&Incremental>,
) -> Result<(), String> {
    std::io::stdin().lock().take(limits.input).read_to_end(bytes).map_err(|error| error.to_string())?;
    let mut artifact = inspect(bytes).map_err(|error| error.to_string())?;
    if artifact.form == BinaryFormat::Component && is_module(bytes) {
        *bytes = componentize(std::mem::take(bytes)).map_err(|error| format!("{:#}", wasmtime::Error::from(error)))?;
        artifact = inspect(bytes).map_err(|error| error.to_string())?;
    }

    let new_engine = |abi| {
        let mut config = config_for(EngineKind::Compile, compiler, abi);
        if let Some(Incremental { functions, .. }) = incremental {
            config.enable_incremental_compilation(Arc::<FunctionCache>::clone(functions))?;
        }
        Engine::new(&config)
    };
    let code = precompile(bytes, &artifact, new_engine).map_err(|error| format!("{error:#}"))?;

    let mut output = std::io::stdout().lock();
    output.write_all(&code).and_then(|()| output.flush()).map_err(|error| error.to_string())
}

/// Prints the reason to standard error. If that fails, the exit code still shows the error.
fn fail_with(code: i32, reason: &str) -> i32 {
    match std::io::stderr().write_all(reason.as_bytes()) {
        Ok(()) | Err(_) => code,
    }
}
