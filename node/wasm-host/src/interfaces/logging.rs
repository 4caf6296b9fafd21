//! `wasi:logging`: messages with a level in the container's standard error. It needs no grant.

use wasmtime::component::HasSelf;

use super::HostInterface;
use crate::ComponentState;
use bindings::wasi::logging::logging::{self, Level};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({ path: "wit/logging", world: "logging", imports: { default: async | trappable } });
}

pub(super) const WASI_LOGGING: HostInterface = HostInterface {
    names: &["wasi:logging/logging@0.1.0-draft"],
    link: |linker| logging::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
};

/// The same interface under the name that components for wasmCloud 1 import.
pub(super) const UNVERSIONED: HostInterface = HostInterface {
    names: &[UNVERSIONED_NAME],
    link: |linker| {
        linker.instance(UNVERSIONED_NAME)?.func_wrap_async("log", |mut store, (level, context, message)| {
            Box::new(async move { logging::Host::log(store.data_mut(), level, context, message).await })
        })
    },
};
const UNVERSIONED_NAME: &str = "wasi:logging/logging";

impl logging::Host for ComponentState {
    async fn log(&mut self, level: Level, context: String, message: String) -> wasmtime::Result<()> {
        self.host.log.write_text(log_line(level, &context, &message)).await;
        Ok(())
    }
}

fn log_line(level: Level, context: &str, message: &str) -> String {
    let level = match level {
        Level::Trace => "TRACE",
        Level::Debug => "DEBUG",
        Level::Info => "INFO",
        Level::Warn => "WARN",
        Level::Error => "ERROR",
        Level::Critical => "CRITICAL",
    };
    let separator = if context.is_empty() { "" } else { ": " };
    format!("{level} {context}{separator}{message}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_line_has_level_context_and_message() {
        assert_eq!(log_line(Level::Warn, "db", "slow"), "WARN db: slow\n");
        assert_eq!(log_line(Level::Critical, "", "gone"), "CRITICAL gone\n");
    }
}
