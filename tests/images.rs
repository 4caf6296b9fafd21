//! Images: pulls from registries, and the node's own registry.

mod pulls;
mod registry;
