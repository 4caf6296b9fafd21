//! The Dockerfile language: from text and build options to a plan of steps.
//!
//! This crate has no side effects. The caller supplies the configs of base images, and executes the plan.
//!
//! [`Dockerfile::parse`] checks everything that does not depend on a variable. [`Dockerfile::plan`] selects the stages that
//! the target needs, and evaluates their instructions. Both follow BuildKit's Dockerfile frontend.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

pub mod plan;
pub mod path;
pub mod pattern;

mod syntax;
mod planner;
mod expansion;
mod variables;
mod wildcard;
mod lint;
mod limits;
mod error;

mod git;
mod go;
mod mode;
mod platform;
mod reference;

pub use error::{BUILDKIT_ADVICE, Error, ErrorKind};
pub use limits::SIZE_MAX;
pub use syntax::Dockerfile;
