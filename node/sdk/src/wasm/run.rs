//! `wasm run`: runs an artifact in this process, with the same engine, limits and permissions as in a container.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use api::quantity::Quantity;
use cli::arguments::Run;
use cli::output;
use wasm::{
    BinaryFormat, Cache, CacheError, CompileError, Compiler, Digest, EntryPoint, PreloadedEngines, Preopen, WorkerSpec,
};

use super::artifact::{self, Artifact};
use super::tmp::TmpDirectory;
use super::{access, store, sys, watch};
use crate::Defaults;

/// Maximum size of the compiled code that is kept from earlier runs. Each build of a program adds its own.
const COMPILED_CODE_LIMIT: u64 = 1 << 30;

/// Added to the error for an artifact that the baseline compiler refuses.
const UNSUPPORTED_BY_BASELINE: &str = " with --baseline, which lacks some WebAssembly features (try again without it)";

/// Warning for an argument of a server that looks like an option. Such components rarely read their arguments.
const UNKNOWN_OPTION: &str = "and the words after it are passed to the component, not to `bireme wasm run`; \
    --serve-address and --port set where it is served";

/// Runs an artifact until it exits. The process must have only one thread when the worker starts.
pub(super) fn run(options: &Run, defaults: &dyn Defaults) -> anyhow::Result<ExitCode> {
    if options.watch && !watch::is_child() {
        return watch::run(options);
    }

    let dir = artifact::kept_dir(&options.kept, defaults)?;
    let file = artifact::find(&options.artifact, &dir)?;
    let file = artifact::composed(file, &options.imports, &dir)?;
    let artifact = wasm::inspect(&file.bytes)?;
    let unknown: Vec<String> = wasm::missing_imports(&artifact).iter().map(ToString::to_string).collect();
    anyhow::ensure!(
        artifact.form == BinaryFormat::Component || !unknown.iter().any(|name| name.starts_with("wasi:")),
        "the artifact is a core module that imports WIT interfaces without their types: add them with `wasm-tools component embed`"
    );
    anyhow::ensure!(
        unknown.is_empty(),
        "the artifact has imports that Bireme does not provide: {}",
        unknown.join(", ")
    );
    let mut spec = spec(options, &dir, &file, &artifact)?;
    let compiler = if options.baseline { Compiler::Baseline } else { Compiler::Optimizing };
    let code = match &file.spin {
        Some(app) => {
            app.program(options, &dir, &mut spec, |component| compiled(&dir, component, compiler, defaults))?
        }
        None if options.variables.is_empty() => compiled(&dir, &file, compiler, defaults)?.into(),
        None => anyhow::bail!("--variable is only for Spin applications: use --config"),
    };
    store::run_startup_scripts(options, &dir).context("--sqlite")?;
    // A Spin component sees only the files of its manifest.
    let imports = if file.spin.is_some() { &[][..] } else { &artifact.imports };
    let _tmp = TmpDirectory::add(&dir, imports, &mut spec.preopens).context("cannot create the program's /tmp")?;
    let preloaded = PreloadedEngines::for_compiler(compiler)?;

    let is_command = spec.entry == EntryPoint::Command;
    let serves = spec.port.filter(|_| spec.entry == EntryPoint::Http);
    if let Some(flag) = options.args.iter().find(|argument| !is_command && argument.starts_with('-')) {
        output::note(&format!("warning: {flag} {UNKNOWN_OPTION}"));
    }
    let on_ready = Box::new(|| {
        if !is_command {
            // Without the handler, Ctrl-C still ends the process.
            sys::terminate_on_first_interrupt().unwrap_or_default();
        }
        if let Some(port) = serves {
            let address = SocketAddr::new(options.serve_address, port);
            output::note(&format!("serving on port {port}: http://{address}/"));
        }
    });
    let exit = wasm::worker::run(&preloaded, spec, code, None, on_ready);
    if !exit.message.is_empty() {
        output::long_note(&format!("error: {}", exit.message));
        if serves.is_some() && exit.message.contains("Address already in use") {
            output::note("choose another port with --port");
        }
    }
    Ok(ExitCode::from(u8::try_from(exit.code).unwrap_or(1)))
}

fn spec(options: &Run, dir: &Path, file: &Artifact, artifact: &wasm::Artifact) -> anyhow::Result<WorkerSpec> {
    // For any other address, the worker would listen on all interfaces too.
    anyhow::ensure!(
        options.serve_address.is_loopback() || options.serve_address.is_unspecified(),
        "--serve-address: use a loopback address, or 0.0.0.0 or :: for all interfaces"
    );

    let memory = options.memory.as_ref().map(|text| {
        let quantity: Quantity = text.parse().with_context(|| format!("--memory: {text:?} is not a quantity"))?;
        u64::try_from(quantity.bytes()).ok().filter(|bytes| *bytes > 0).context("--memory: must be greater than zero")
    });
    let preopens = options.volumes.iter().map(|volume| {
        anyhow::ensure!(volume.host.is_dir(), "--volume: {} is not a directory", volume.host.display());
        Ok(Preopen { host: volume.host.clone(), guest: volume.guest.clone(), read_only: volume.read_only })
    });
    let args = std::iter::once(file.name.clone()).chain(options.args.iter().cloned());
    Ok(WorkerSpec {
        form: artifact.form,
        entry: artifact.entry,
        args: args.collect(),
        env: options.env.clone(),
        preopens: preopens.collect::<anyhow::Result<_>>()?,
        memory_limit: memory.transpose()?,
        cpu_limit_milli: None,
        port: Some(resolve_port(options.serve_address, options.port).context("--port: cannot find a free port")?),
        addresses: vec![options.serve_address],
        grants: access::grants(options)?,
        backends: access::backends(options, dir)?,
        request_timeout: options.request_timeout,
        reuse: options.instances.parse().context("--instances")?,
        concurrency: options.concurrency,
        lame_duck: false,
        probe_token: None,
        finish_requests: options.finish_requests,
        services: None,
        filter_callers: None,
    })
}

/// Returns the port itself, or a free one for 0. The worker needs the number before it listens, for the URLs of requests.
fn resolve_port(address: IpAddr, port: u16) -> std::io::Result<u16> {
    if port != 0 {
        return Ok(port);
    }
    Ok(TcpListener::bind((address, 0))?.local_addr()?.port())
}

/// Returns the native code, from the cache or compiled now in a confined process as on a node.
fn compiled(dir: &Path, file: &Artifact, compiler: Compiler, defaults: &dyn Defaults) -> anyhow::Result<std::fs::File> {
    let exe = std::env::current_exe().context("cannot find the running binary")?;
    let cache = Cache::open(&dir.join("compiled"))?;
    let digest = Digest::of(&file.bytes);
    let limits = defaults.compile_limits()?;
    if !cache.contains(if compiler == Compiler::Baseline { Cache::baseline_digest(digest) } else { digest }) {
        cache.shrink_to(COMPILED_CODE_LIMIT)?;
    }

    // The artifacts of different projects often have the same name.
    let program = std::env::current_dir().unwrap_or_default().join(&file.name);
    let code = match compiler {
        Compiler::Optimizing => cache.get_or_recompile(&exe, &file.path, digest, limits, &program.to_string_lossy()),
        Compiler::Baseline => cache.get_or_compile_baseline(&exe, &file.path, digest, limits),
    };
    code.map_err(|error| {
        let may_be_unsupported = compiler == Compiler::Baseline
            && matches!(error, CacheError::Compile(CompileError::Invalid(_) | CompileError::Features(_)));
        let advice = if may_be_unsupported { UNSUPPORTED_BY_BASELINE } else { "" };
        anyhow::Error::new(error).context(format!("cannot compile {}{advice}", file.name))
    })
}
