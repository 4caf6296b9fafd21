//! Conversion of CRI requests to our contract. Unsupported fields are refused by name.

mod container;
mod pod;

pub(super) use container::{ContainerRequest, container};
pub(super) use pod::{NodeDns, PodSandboxRequest, pod, with_network};

use crate::v1::NamespaceMode;
use runtime_contract::SandboxKind;
use tonic::Status;

use crate::field_errors::invalid;

/// Runtime handlers and their sandbox kinds. Without a kind the image decides.
pub(super) const RUNTIME_HANDLERS: [(&str, Option<SandboxKind>); 3] =
    [("", None), ("linux", Some(SandboxKind::Linux)), ("wasm", Some(SandboxKind::Wasm))];

/// Returns the sandbox kind that a runtime handler requires.
pub(super) fn handler_kind(handler: &str) -> Result<Option<SandboxKind>, Status> {
    let kind = RUNTIME_HANDLERS.iter().find(|(name, _)| *name == handler).map(|(_, kind)| *kind);
    kind.ok_or_else(|| invalid("runtime_handler", format!("there is no {handler:?}: expected linux, wasm or none")))
}

/// Whether the pod shares a namespace with the node.
fn is_node_namespace(field: &str, mode: NamespaceMode) -> Result<bool, Status> {
    match mode {
        NamespaceMode::Pod => Ok(false),
        NamespaceMode::Node => Ok(true),
        NamespaceMode::Container | NamespaceMode::Target => Err(invalid(field, "expected POD or NODE")),
    }
}
