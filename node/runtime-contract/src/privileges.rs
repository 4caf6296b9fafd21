//! Privileges of the node on its machine.

use serde::{Deserialize, Serialize};

/// Privileges of the node. They are detected once, when the binary starts; only a flag chooses `Rootless`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Privileges {
    /// Root: namespaces, mounts, cgroups, other users.
    Root,
    /// Root of a user namespace that belongs to an ordinary user. Linux containers run, but there are no devices, no
    /// AppArmor profiles, few user IDs, and cgroups only if some are delegated.
    Rootless,
    /// An ordinary user. Only Wasm containers run, as the node's own user, in its own namespaces and without cgroups:
    /// the guest's sandbox confines them, and each worker ends with its shim.
    None,
}

impl Privileges {
    /// Returns the privileges of this process.
    #[must_use]
    pub fn detect() -> Privileges {
        if nix::unistd::geteuid().is_root() { Privileges::Root } else { Privileges::None }
    }

    /// Whether the node can create namespaces, mount file systems and switch users.
    #[must_use]
    pub fn has_namespaces(self) -> bool {
        self != Privileges::None
    }
}
