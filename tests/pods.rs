//! Pods on a node: their lifecycle, isolation, limits and volumes.

mod certificates;
mod churn;
mod containers;
mod csi;
mod deletion;
mod devices;
mod failures;
mod isolation;
mod lifecycle;
mod lost_volumes;
mod resource_exhaustion;
mod sandbox;
mod volumes;
