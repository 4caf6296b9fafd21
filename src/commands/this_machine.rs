//! Gives the crates `sdk` and `why` what they need from the layers above them.

use std::path::PathBuf;

use cli::arguments::KeptArtifacts;
use cli::{Client, CommandError};
use futures::future::LocalBoxFuture;
use network::contract::Protocol;
use runtime_contract::privileges::Privileges;
use serde_json::Value;
use service_proxy::{TraceState, TracedKind, trace_pod_port};
use wasm::{AccessKind, AccessReport, CompileLimits};
use why::{DeniedAccesses, SchedulingPlugins};

use crate::roles::{settings, wasm_compiler};

/// The machine on which a command runs, with the privileges of its user.
pub(crate) struct ThisMachine(pub(crate) Privileges);

impl sdk::Defaults for ThisMachine {
    fn data_dir(&self) -> anyhow::Result<PathBuf> {
        settings::default_data_dir(self.0)
    }

    fn compile_limits(&self) -> anyhow::Result<CompileLimits> {
        wasm_compiler::limits_from_environment(|name| std::env::var(name).ok())
    }
}

impl why::NodeLogic for ThisMachine {
    fn scheduling_plugins<'a>(
        &'a self,
        client: &'a Client,
        kept: &'a KeptArtifacts,
    ) -> LocalBoxFuture<'a, Result<SchedulingPlugins, CommandError>> {
        sdk::scheduling_plugins(client, kept, self)
    }

    fn denied_accesses<'a>(
        &'a self,
        client: &'a Client,
        pod_path: &'a str,
        container: &'a str,
    ) -> LocalBoxFuture<'a, Vec<DeniedAccesses>> {
        Box::pin(async move {
            let report = sdk::wasm::fetch_access_report(client, pod_path, container).await;
            let Ok(AccessReport::Record(record)) = report else { return Vec::new() };

            // Programs routinely ask for optional configuration keys.
            let denied = record.lists.into_iter().filter(|list| !list.allowed && list.kind != AccessKind::Config);
            denied.map(|list| DeniedAccesses { noun: list.kind.noun(), names: list.names }).collect()
        })
    }

    fn port_doubt(&self, pod: &Value, port: i32, protocol: &str) -> Option<String> {
        let protocol = match protocol {
            "UDP" => Protocol::Udp,
            "SCTP" => Protocol::Sctp,
            _ => Protocol::Tcp,
        };
        let pod = TracedKind::from_json(&pod.to_string()).ok()?;
        let (state, found) = trace_pod_port(&pod, port, protocol);
        (state >= TraceState::Doubtful).then_some(found)
    }
}
