//! Small additions to the standard library that crates of every layer use.

mod error_chain;

pub use error_chain::error_chain;
