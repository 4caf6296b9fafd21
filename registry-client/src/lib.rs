//! Client and server of OCI registries: pull, push, safe unpacking of layers, archives, and the built-in registry.
//!
//! This crate knows nothing of pods.

pub mod archive;
pub mod blobs;
pub mod keyed_lock;
pub mod digest;
pub mod docker_config;
pub mod download;
pub mod go_json;
mod request_error;
pub mod hosts;
mod authenticator;
mod client;
pub mod local;
pub mod lookup;
mod remote_image;
pub mod manifest;
mod manifest_cache;
pub mod progress;
pub mod image_builder;
mod image_index;
pub mod pull;
pub mod push;
mod redirect;
pub mod reference;
mod remote_repository;
mod request;
pub mod serve;
pub mod repositories;
mod session;
pub mod signature;
mod source;
pub mod id_map;
pub mod overlay;
pub mod unpack;

pub use blobs::BlobStore;
pub use client::{Client, Credentials};
pub use digest::Digest;
pub use hosts::ClientConfig;
pub use progress::Progress;
pub use pull::{PullError, PulledImage, ResolvedImage};
pub use push::PushError;
pub use reference::Reference;
pub use remote_image::RemoteImage;
pub use repositories::RepositoryStore;
