//! Properties of a node that both the agent's settings and its pure decisions use. This module imports no other, which
//! keeps those decisions independent of the code that acts on them.

/// Capacity of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// CPU, in millicores.
    pub cpu_milli: u64,
    /// Memory, in bytes.
    pub memory: u64,
    /// Bytes of the file system of the agent's directory.
    pub ephemeral_storage: u64,
    /// Number of pods.
    pub pods: u32,
    /// Bytes in huge pages of 2 MiB; `None` if the kernel has no such pages.
    pub huge_2mi: Option<u64>,
    /// Bytes in huge pages of 1 GiB.
    pub huge_1gi: Option<u64>,
}
