//! A replacement for `dirs`, of which `rustic_core` uses one function to find a cache that Bireme turns off.
//!
//! The real crate depends on `option-ext`, whose licence is not among those that `deny.toml` allows.

use std::path::PathBuf;

/// The user's cache directory, which Bireme never uses.
pub fn cache_dir() -> Option<PathBuf> {
    None
}
