//! `wasi:otel`: a component's own spans, logs and metrics. It needs no grant.
//!
//! The proposal changes without new version numbers, and projects have variants of it. So it has no bindings and no row in
//! the table: every version links with the component's own types, and functions and fields are recognized by name.

use std::sync::Arc;

use wasmtime::component::types::ComponentFunc;
use wasmtime::component::{LinkerInstance, Type, Val};

use super::unimplemented;
use crate::ComponentState;
use crate::tracing::{Signal, guest};

const PACKAGE: &str = "wasi:otel/";

/// The effect of a function.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    StartSpan,
    EndSpan,
    OuterContext,
    CurrentContext,
    Export,
    Unknown,
}

/// A function that a component imports.
#[derive(Clone)]
struct Function {
    signal: Signal,
    operation: Operation,
    /// Says that the function is not implemented, in case its name or result is unknown.
    message: Arc<str>,
}

/// Whether an import belongs to any version of the package.
pub(super) fn provides(import: &str) -> bool {
    import.starts_with(PACKAGE)
}

pub(super) fn link_function(
    linker: &mut LinkerInstance<'_, ComponentState>,
    interface: &str,
    name: &str,
    signature: &ComponentFunc,
) -> wasmtime::Result<()> {
    let function = Function::new(interface, name);
    if signature.async_() {
        linker.func_new_concurrent(name, move |state, signature, arguments, results| {
            let function = function.clone();
            Box::pin(
                async move { state.with(|mut state| function.call(state.data_mut(), &signature, arguments, results)) },
            )
        })
    } else {
        linker.func_new(name, move |mut store, signature, arguments, results| {
            function.call(store.data_mut(), &signature, arguments, results)
        })
    }
}

impl Function {
    fn new(interface: &str, name: &str) -> Self {
        let signal = match interface.trim_start_matches(PACKAGE).split('@').next() {
            Some("logs") => Signal::Logs,
            Some("metrics") => Signal::Metrics,
            _ => Signal::Traces,
        };
        let operation = match (signal, name) {
            (Signal::Traces, "on-start") => Operation::StartSpan,
            (Signal::Traces, "on-end") => Operation::EndSpan,
            (Signal::Traces, "outer-span-context") => Operation::OuterContext,
            (Signal::Traces, _) if name.ends_with("-span-context") => Operation::CurrentContext,
            (Signal::Logs, "on-emit") | (Signal::Metrics, "export") => Operation::Export,
            _ => Operation::Unknown,
        };
        Self { signal, operation, message: unimplemented::message(interface, name).into() }
    }

    fn call(
        &self,
        state: &mut ComponentState,
        signature: &ComponentFunc,
        arguments: &[Val],
        results: &mut [Val],
    ) -> wasmtime::Result<()> {
        let (outgoing, argument) = (&mut state.outgoing, guest::Data::new(arguments.first()));
        // A span that is not exported must not become a parent either.
        let is_exported = outgoing.tracer().exports(self.signal);
        match self.operation {
            Operation::StartSpan if is_exported => guest::start_span(&mut outgoing.trace, argument),
            Operation::EndSpan if is_exported => {
                guest::end_span(&mut outgoing.trace, argument);
                guest::export(outgoing.tracer(), self.signal, argument);
            }
            Operation::Export => guest::export(outgoing.tracer(), self.signal, argument),
            Operation::Unknown => guest::report_ignored(outgoing.tracer(), self.signal, &self.message),
            _ => {}
        }

        let Some(result) = results.first_mut() else { return Ok(()) };
        let value = match (signature.results().next(), self.operation) {
            // Losing telemetry is no reason for a guest to fail.
            (Some(Type::Result(result)), _) if result.ok().is_none() => Some(Val::Result(Ok(None))),
            (Some(Type::Option(_)), _) => Some(Val::Option(None)),
            (Some(Type::Record(record)), Operation::OuterContext | Operation::CurrentContext) => {
                let trace = &outgoing.trace;
                let span = if self.operation == Operation::OuterContext { trace.outer() } else { trace.current() };
                // Without tracing, the request's header names a span of the caller.
                guest::span_context(&record, span, !is_exported)
            }
            _ => None,
        };
        let Some(value) = value else { return unimplemented::fail(signature, &self.message, results) };
        *result = value;
        Ok(())
    }
}
