//! Parsers of the objects that a trace needs, so that callers compile no decoders of their own.

use k8s_openapi::api::core::v1::{Namespace, Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;

/// A kind of the objects in [`TracedObjects`](super::TracedObjects).
pub trait TracedKind: Sized {
    /// Parses an object. It takes a string, because the agent's watches already have the decoders for strings.
    ///
    /// # Errors
    /// If the JSON is not an object of this kind.
    fn from_json(json: &str) -> serde_json::Result<Self>;
}

// A blanket implementation would be generic, and so be compiled in the calling crate.
macro_rules! traced_kinds {
    ($($kind:ty),*) => {$(
        impl TracedKind for $kind {
            fn from_json(json: &str) -> serde_json::Result<Self> {
                serde_json::from_str(json)
            }
        }
    )*};
}

traced_kinds!(EndpointSlice, Namespace, NetworkPolicy, Node, Pod, Service);
