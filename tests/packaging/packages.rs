//! The packages of a release. Their tests pack and unpack the large debug binary, so only `cargo xtask test-extended` runs them.

mod extended;
