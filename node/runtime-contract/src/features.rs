//! Optional features of container runtimes.

/// Optional features of a runtime, as the node's status lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuntimeFeatures {
    /// Wasm containers.
    pub wasm: bool,
    /// Pods with their own user namespaces ([`user_namespace`](super::SandboxConfig::user_namespace)).
    pub user_namespaces: bool,
    /// Read-only mounts that include the mounts below them ([`recursive`](super::Mount::recursive)).
    pub recursive_read_only: bool,
    /// Containers without the groups that the image defines ([`strict_groups`](super::Security::strict_groups)).
    pub strict_groups: bool,
    /// Limits of CPU, memory and processes, which need cgroups.
    pub limits: bool,
}
