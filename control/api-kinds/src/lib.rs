//! The kinds that are built in: defaults, validation and table columns of each. Pure, like `api`.

pub mod cel;
mod condition;
pub mod custom;
pub mod field_checks;
mod int_or_percent;
pub mod json_path;
mod kinds;
pub mod metadata;
mod network;
mod node_labels;
pub mod pod_security;
pub mod pod_spec;
mod resource_name;
pub use resource_name::is_extended as is_extended_resource;
pub mod service_spec;
mod signer;
mod volume;
mod volume_claim_spec;

pub use kinds::{all, find, find_by_kind, find_stored, policies, versions};
