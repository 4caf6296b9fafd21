//! The memory allocator of the binary. The server allocates and frees many objects of all sizes on several threads, which
//! mimalloc does twice as fast as that of libc. All other roles keep the one of libc, because a small process is smaller with it,
//! and workers of pods are many. Huge pages are off: an idle server would have half as much memory again with them.
//!
//! It is a crate of its own so that the `release` profile can optimize it without optimizing the binary crate. It installs
//! itself in every program that links it, so no library may depend on it.

mod sys;

pub use sys::{keep_blocks, release_blocks, release_free_memory};

/// The first argument of the server process, by which the allocator recognizes it.
pub const SERVER_ROLE: &str = "server-role";
