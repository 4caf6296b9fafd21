//! Images and Wasm artifacts on this node.
//!
//! ```text
//! <state>/images/blobs/sha256/<hex>   verified content, as pulled
//! <state>/images/records/<hex>        sources and diff id of a blob, with which a pull proves its access
//! <state>/images/layers/<hex>/        unpacked layers, each moved here by one rename
//! <state>/images/index.json           run file: references and images
//! <state>/images/registry/            repositories of the built-in registry; their content is in blobs
//! <state>/images/import/              archives during an import
//! ```
//!
//! Reading order: [`detect`] finds the kind of a manifest, [`entrypoint`] searches unpacked layers, [`store`] keeps the
//! index, [`pull`] runs all steps. Nothing here trusts a manifest's statements about a Wasm artifact: the bytes are
//! inspected, in the confined process of [`inspector`].

mod building;
mod built_in;
mod compiled_code;
pub mod composition;
mod damaged_blobs;
pub mod detect;
pub mod export;
mod entrypoint;
pub mod import;
pub mod inspector;
mod layer_size;
mod local;
mod layers;
mod leases;
mod lineage;
mod migrations;
mod names;
pub mod remote_kind;
pub mod pull;
pub mod code_sharing;
mod repair;
mod repo_digests;
mod signatures;
mod source_ranges;
pub mod spin_artifact;
pub mod spin_package;
pub mod store;
mod garbage;
mod volume;

pub use building::{BUILT_ANNOTATION, BuildLayer};
pub use layers::LayerError;
pub use leases::Lease;
pub use local::UNNAMED_REPOSITORY;
pub use names::ResolvedName;
pub use signatures::UnverifiedImage;
pub use source_ranges::SourceRanges;
pub use store::{ImageContent, ImageStore, StoredImage};
