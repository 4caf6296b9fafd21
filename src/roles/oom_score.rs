//! Protection of `up`, the server and the node from the kernel's OOM killer.
//!
//! A process inherits the adjustment of its parent. So `up` sets it once, and the processes that run or read workloads
//! give it up as their first action.

use std::fs;
use std::path::Path;

/// Adjustment of this process' OOM score (proc_pid_oom_score_adj(5)).
const FILE: &str = "/proc/self/oom_score_adj";
/// The kubelet's adjustment: lower than that of any pod, but the kernel can still kill the process as a last resort.
const PROTECTED: i32 = -999;
/// First arguments of the processes that must not be protected. Shims, containers and Wasm workers descend from the zygote.
/// `why` and `net` are children of the server when the dashboard runs them.
const UNPROTECTED_ROLES: [&str; 7] = [
    runtime::roles::ZYGOTE,
    runtime::images::inspector::ROLE,
    wasm::COMPILE_ROLE,
    wasm::plugins::CHILD_ROLE,
    registry_client::unpack::ROLE,
    "why",
    "net",
];

/// Protects this process and its future children. Without `CAP_SYS_RESOURCE`, nothing changes.
pub(crate) fn protect() {
    adjust(Path::new(FILE), protected);
}

/// Gives up an inherited protection, if this process has a role that must not have it.
pub(crate) fn reset_for_role() {
    if std::env::args_os().nth(1).is_some_and(|role| UNPROTECTED_ROLES.iter().any(|name| role == **name)) {
        adjust(Path::new(FILE), unprotected);
    }
}

fn protected(current: i32) -> i32 {
    current.min(PROTECTED)
}

fn unprotected(current: i32) -> i32 {
    if current <= PROTECTED { 0 } else { current }
}

fn adjust(file: &Path, change: fn(i32) -> i32) {
    let current = fs::read_to_string(file).ok().and_then(|text| text.trim().parse().ok());
    if let Some(current) = current.filter(|current| change(*current) != *current) {
        // Lowering it needs a capability that containers and ordinary users lack. Raising it needs none.
        fs::write(file, change(current).to_string()).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_protection_is_undone_and_a_stronger_one_is_kept() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let after = |before: &str, change: fn(i32) -> i32| {
            fs::write(file.path(), before).unwrap();
            adjust(file.path(), change);
            fs::read_to_string(file.path()).unwrap()
        };
        assert_eq!(after("0\n", protected), "-999");
        assert_eq!(after("-1000\n", protected), "-1000\n");
        assert_eq!(after("-999\n", unprotected), "0");
        assert_eq!(after("-1000\n", unprotected), "0");
        assert_eq!(after("500\n", unprotected), "500\n");
    }
}
