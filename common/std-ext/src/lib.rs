//! Small additions to the standard library that crates of every layer use.

mod collect;
mod error_chain;
mod interrupted;

pub use collect::CollectBTree;
pub use error_chain::error_chain;
pub use interrupted::retry_interrupted;
