//! `wasm inspect`: prints how an artifact is run, and its imports and exports.

use std::fmt::Write as _;
use std::process::ExitCode;

use anyhow::Context;
use cli::arguments::{Inspect, ReportFormat};
use serde_json::json;
use wasm::{BinaryFormat, Digest, EntryPoint};

use super::artifact;

pub(super) fn run(options: &Inspect) -> anyhow::Result<ExitCode> {
    let scratch = tempfile::tempdir().context("cannot create a temporary directory")?;
    let file = artifact::find(&options.artifact, scratch.path())?;
    let artifact = wasm::inspect(&file.bytes)?;
    let text = match (&file.spin, options.output) {
        (Some(app), format) => app.report(format)?,
        (None, None) => text(&artifact, &file.bytes),
        (None, Some(ReportFormat::Json)) => json(&artifact, &file.bytes)?,
    };
    cli::output::text(&text).context("cannot print the result")?;
    Ok(ExitCode::SUCCESS)
}

fn json(artifact: &wasm::Artifact, bytes: &[u8]) -> anyhow::Result<String> {
    let unknown = wasm::unprovided_imports(artifact);
    let report = json!({
        "form": artifact.form, "entry": artifact.entry, "digest": Digest::of(bytes).to_string(), "size": bytes.len(),
        "imports": artifact.imports, "unknownImports": unknown, "exports": artifact.exports,
        "unimplementedImports": wasm::unimplemented_imports(artifact), "namedImports": wasm::named_imports(bytes),
    });
    Ok(serde_json::to_string_pretty(&report)? + "\n")
}

/// Describes what a container of the artifact does, or which plugin it is.
pub(super) fn runs_as(artifact: &wasm::Artifact) -> String {
    if let Ok(world) = wasm::plugins::world_of(artifact) {
        return format!("a plugin of {}", world.package());
    }
    let text = match artifact.entry {
        EntryPoint::Command => "a program that runs to completion",
        EntryPoint::Http if artifact.is_filter() => "an HTTP filter",
        EntryPoint::Http => "an HTTP server, with a fresh instance for each request",
        EntryPoint::Messaging => "a message handler, with a fresh instance for each message",
        EntryPoint::Reactor if artifact.exports.iter().any(|export| export == "handle-cron-event") => {
            "a cron handler, for a [[trigger.cron]] of a Spin application"
        }
        EntryPoint::Reactor => "nothing: it is a library, which no container can start",
    };
    text.to_owned()
}

fn text(artifact: &wasm::Artifact, bytes: &[u8]) -> String {
    let form = match artifact.form {
        BinaryFormat::Module => "core module",
        BinaryFormat::Component if wasm::is_module(bytes) => "core module, converted to a component",
        BinaryFormat::Component => "component",
    };
    let entry = runs_as(artifact);
    let experimental = if artifact.is_experimental() { " (WASI 0.3, experimental)" } else { "" };
    // Plugins run in servers, not on nodes.
    let is_plugin = wasm::plugins::world_of(artifact).is_ok();
    let unknown = if is_plugin { Vec::new() } else { wasm::unprovided_imports(artifact) };
    let unimplemented = wasm::unimplemented_imports(artifact);
    let mut out = format!(
        "form:    {form}\nruns as: {entry}{experimental}\nsize:    {} bytes\ndigest:  {}\n",
        bytes.len(),
        Digest::of(bytes)
    );
    let mut list = |title: &str, names: &[String]| {
        // Writing to a string cannot fail.
        writeln!(out, "{title}:{}", if names.is_empty() { " none" } else { "" }).unwrap_or_default();
        for name in names {
            let note = match name {
                _ if title != "imports" => "",
                _ if unknown.contains(name) => "   (not provided by Bireme)",
                _ if unimplemented.contains(name) => "   (not implemented: calls fail)",
                _ => "",
            };
            writeln!(out, "  {}{note}", cli::output::escape(name)).unwrap_or_default();
        }
    };
    list("imports", &artifact.imports);
    let named =
        Vec::from_iter(wasm::named_imports(bytes).iter().map(|(name, interface)| format!("{name}: {interface}")));
    if !named.is_empty() {
        list("named imports", &named);
    }
    list("exports", &artifact.exports);
    out
}
