//! Events about Wasm guests that trapped.

use runtime_contract::{Container, ContainerState};

use crate::observed::ObservedContainer;

/// Reason of the exit and of the event, as workers set it.
pub(crate) const REASON: &str = "WasmTrap";

/// Longest message of an event, in bytes: the limit of the newer API of events (KEP-383), which has the same events.
const MESSAGE_MAX: usize = 1024;

/// Message of the event: the trap and the innermost functions. `None` if the container did not trap, or if that is
/// known already.
pub(crate) fn event_message(container: &Container, observed: Option<&ObservedContainer>) -> Option<String> {
    let ContainerState::Exited(exit) = &container.state else { return None };
    let current_container =
        observed.and_then(|observed| observed.current.as_ref()).filter(|current| current.id == container.id);
    if exit.reason != REASON
        || current_container
            .is_some_and(|current_container| matches!(current_container.state, ContainerState::Exited(_)))
    {
        return None;
    }
    let mut message = format!("Container {} trapped: {}", container.name, exit.message);
    message.truncate(message.floor_char_boundary(MESSAGE_MAX));
    Some(message)
}
