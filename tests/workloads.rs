//! Workload controllers, autoscaling and scheduling.

mod autoscaling;
mod controllers;
pub(crate) mod postgres_application;
mod running_pods;
pub(crate) mod scheduling;
