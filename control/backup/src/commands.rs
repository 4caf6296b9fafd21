//! The commands `backup` and `volume`.
//!
//! Those that need a cluster take `local`, the kubeconfig of this machine's cluster, which they pass to [`cli::connect_in`].

pub mod backup;
pub mod repository;
pub mod volume;
