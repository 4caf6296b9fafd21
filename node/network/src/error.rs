//! Errors of the network.

use std::io;
use std::path::PathBuf;

/// Failure of a network operation.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The configuration or an argument is invalid; the message names it.
    #[error("{0}")]
    Invalid(String),
    /// The cluster has not assigned a range to the node.
    #[error(
        "the node has no pod CIDR yet: the cluster assigns one if any is free; the ConfigMap kube-system/pod-network \
         lists the cluster's CIDRs, and more can be added there"
    )]
    NoRange,
    /// The kernel cannot create WireGuard interfaces.
    #[error("the kernel has no WireGuard: install a kernel with the module `wireguard`")]
    NoWireGuard,
    /// The kernel cannot create interfaces of a type.
    #[error("the kernel cannot create this type of interface: install a kernel with the module `{0}`")]
    NoModule(&'static str),
    /// An interface that is needed does not exist.
    #[error("the interface {0} does not exist")]
    NoInterface(String),
    /// The name of a new bridge is taken.
    #[error(
        "another program has created an interface {0}: choose another name, or use it as the parent of a macvlan network"
    )]
    InterfaceExists(String),
    /// No address is left.
    #[error("no free pod address in {0}: too many pods on this node")]
    Exhausted(String),
    /// The allocation file was written by a newer release.
    #[error("{} has version {found}, this release reads up to {known}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u32,
        /// The newest readable version.
        known: u32,
    },
    /// The allocation file is damaged.
    #[error("{} is damaged: {source}; remove it when no pod runs", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Cause.
        #[source]
        source: serde_json::Error,
    },
    /// A file, thread or namespace operation failed.
    #[error("cannot {attempt}: {source}")]
    Io {
        /// Attempted operation, with its object.
        attempt: String,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The kernel refused a link, address or route.
    #[error("cannot {attempt}: {source}")]
    Netlink {
        /// Attempted operation, with its object.
        attempt: String,
        /// Cause.
        #[source]
        source: rtnetlink::Error,
    },
    /// `nft` refused the rules.
    #[error("nft refused the rules of table {table}: {message}")]
    Nft {
        /// Table.
        table: String,
        /// Output of `nft`.
        message: String,
    },
}

impl NetworkError {
    /// Returns a closure for `map_err`.
    pub(crate) fn io<E: Into<io::Error>>(attempt: impl Into<String>) -> impl FnOnce(E) -> Self {
        move |source| Self::Io { attempt: attempt.into(), source: source.into() }
    }

    /// Returns a closure for `map_err`.
    pub(crate) fn netlink(attempt: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> Self {
        move |source| Self::Netlink { attempt: attempt.into(), source }
    }
}
