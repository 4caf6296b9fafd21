//! The Dockerfile language: from text and build options to a plan of steps.
//!
//! This crate has no side effects. The caller supplies the configs of base images, and executes the plan.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

pub mod plan;
