//! Messages between a shim and its shared worker, over a [`super::super::link::Link`].

use serde::{Deserialize, Serialize};
use wasm_types::WorkerSpec;

use crate::worker::link::{FromWorker, ToWorker};

/// Message to a shared worker. The shim numbers the guests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ToShared {
    /// Starts a guest. Attached are the descriptors of its code, its listening sockets, and its directories in the
    /// order of [`WorkerSpec::preopens`].
    Start {
        /// Number of the guest.
        guest: u64,
        /// Specification.
        spec: Box<WorkerSpec>,
        /// DNS files of its pod.
        names: DnsFiles,
    },
    /// Stops a guest, like SIGTERM a process.
    Stop {
        /// Number of the guest.
        guest: u64,
    },
    /// Kills a guest, like SIGKILL a process.
    Kill {
        /// Number of the guest.
        guest: u64,
    },
    /// Passes a message on to a guest.
    Ask {
        /// Number of the guest.
        guest: u64,
        /// Message.
        asked: ToWorker,
    },
    /// Requests the resource usage of all guests: [`FromShared::Used`].
    Measure,
    /// Answers a request for a socket, which is attached unless there was an error.
    Socket {
        /// Number of the request.
        number: u64,
        /// Error message.
        refusal: Option<String>,
    },
}

/// Message from a shared worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FromShared {
    /// Message of a guest, as from a worker of its own.
    Said {
        /// Number of the guest.
        guest: u64,
        /// Message.
        said: FromWorker,
    },
    /// Resource usage of guests, in one or more messages.
    Used {
        /// Some of the guests.
        guests: Vec<GuestUsage>,
        /// Whether this is the last message.
        last: bool,
    },
    /// Requests a socket in the network of a guest's pod: [`ToShared::Socket`].
    Socket {
        /// Number of the guest.
        guest: u64,
        /// Number of the request.
        number: u64,
        /// Kind of socket.
        kind: SocketKind,
    },
}

/// Resource usage of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestUsage {
    /// Number of the guest.
    pub guest: u64,
    /// Bytes of its memories and tables.
    pub memory: u64,
    /// CPU time in nanoseconds.
    pub cpu_nanos: u64,
}

/// Kind of socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SocketKind {
    /// TCP over IPv4.
    Tcp4,
    /// TCP over IPv6.
    Tcp6,
    /// UDP over IPv4.
    Udp4,
    /// UDP over IPv6.
    Udp6,
}

/// Contents of a pod's DNS files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsFiles {
    /// `/etc/hosts`.
    pub hosts: String,
    /// `/etc/resolv.conf`.
    pub resolv_conf: String,
}
