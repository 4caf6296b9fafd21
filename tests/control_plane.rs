//! The control plane: high availability, restarts, its state and its certificates.

pub(crate) mod backup;
mod ca_rotation;
mod durability;
mod encryption;
mod members;
mod monitoring;
mod prometheus;
mod recovery;
mod restarts;
mod rolling_upgrade;
