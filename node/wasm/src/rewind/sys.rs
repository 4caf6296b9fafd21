//! The memories and stacks that a worker allocates for Wasmtime.
#![allow(unsafe_code, reason = "Wasmtime trusts its allocators, and lets only a memory's owner make it smaller")]

pub(super) mod mapping;
pub(super) mod stacks;
