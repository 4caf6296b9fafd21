//! Capabilities of containers (capabilities(7)).

use runtime_contract::Security;

use super::{LaunchError, sys};

/// Names of all capabilities, by number, as in `linux/capability.h`.
const NAMES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];

/// Default capabilities of a container: the set that images expect, because Docker uses it.
const DEFAULT: [&str; 14] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FSETID",
    "FOWNER",
    "MKNOD",
    "NET_RAW",
    "SETGID",
    "SETUID",
    "SETFCAP",
    "SETPCAP",
    "NET_BIND_SERVICE",
    "SYS_CHROOT",
    "KILL",
    "AUDIT_WRITE",
];

/// Whether a capability is in the default set.
pub(super) fn is_default(name: &str) -> bool {
    DEFAULT.contains(&name)
}

/// A set of capabilities, one bit each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Capabilities(u64);

impl Capabilities {
    /// All capabilities.
    pub(super) const ALL: Self = Self((1 << NAMES.len()) - 1);

    /// Returns the set for a container on a node whose own set is `available`.
    pub(super) fn of(security: &Security, available: Self) -> Result<Self, LaunchError> {
        if security.privileged {
            return Ok(available);
        }
        let names_all = |names: &[String]| names.iter().any(|name| name.eq_ignore_ascii_case("ALL"));
        let dropped = named(&security.drop_capabilities)?;
        let added = named(&security.add_capabilities)?;
        if let Some(name) =
            security.add_capabilities.iter().find(|name| number(name).is_some_and(|n| !available.has_bit(n)))
        {
            return Err(LaunchError::Capability {
                name: name.clone(),
                problem: "the node itself does not have it, so it cannot be added".to_owned(),
            });
        }
        let base = match (names_all(&security.add_capabilities), names_all(&security.drop_capabilities)) {
            (true, _) => available.0,
            (false, true) => 0,
            (false, false) => bits(&DEFAULT),
        };
        // CRI defines that a capability that is added by name stays although all are dropped, and one that is dropped
        // by name goes although all are added.
        let remaining = if names_all(&security.drop_capabilities) { base } else { base & !dropped };
        Ok(Self((remaining | added) & available.0))
    }

    /// Returns the permitted set of this process.
    pub(super) fn available() -> Result<Self, LaunchError> {
        sys::permitted_capabilities().map(Self).map_err(LaunchError::system("read the node's own capabilities"))
    }

    /// Whether the set contains a capability.
    pub(super) fn has(self, name: &str) -> bool {
        number(name).is_some_and(|n| self.has_bit(n))
    }

    fn has_bit(self, number: u8) -> bool {
        self.0 & (1 << number) != 0
    }

    /// Removes all other capabilities from the bounding set.
    pub(super) fn limit_bounding_set(self) -> Result<(), nix::errno::Errno> {
        for number in 0..64 {
            match sys::bounding_has(number) {
                Ok(true) if !self.has_bit(number) => sys::bounding_drop(number)?,
                Ok(_) => {}
                Err(_) => break, // This kernel has no further capabilities.
            }
        }
        sys::ambient_clear()
    }

    /// Makes it the permitted and effective set. For users other than root both are empty, as after a `setuid`: such a
    /// process gains capabilities only from files that carry them, up to the bounding set.
    pub(super) fn set_effective(self, uid: u32) -> Result<(), nix::errno::Errno> {
        sys::set_capabilities(if uid == 0 { self.0 } else { 0 })
    }
}

/// Removes `CAP_SYS_ADMIN` from the permitted and effective sets of this process.
pub(crate) fn drop_sys_admin() -> Result<(), nix::errno::Errno> {
    sys::set_capabilities(sys::permitted_capabilities()? & !bits(&["SYS_ADMIN"]))
}

/// Makes these capabilities the permitted and effective sets of this process.
pub(crate) fn keep_only_capabilities(names: &[&str]) -> Result<(), nix::errno::Errno> {
    sys::set_capabilities(bits(names))
}

fn number(name: &str) -> Option<u8> {
    let upper = name.to_ascii_uppercase();
    let plain = upper.strip_prefix("CAP_").unwrap_or(&upper);
    NAMES.iter().position(|known| *known == plain).and_then(|n| u8::try_from(n).ok())
}

fn bits(names: &[&str]) -> u64 {
    names.iter().filter_map(|name| number(name)).fold(0, |set, n| set | 1 << n)
}

fn named(names: &[String]) -> Result<u64, LaunchError> {
    names.iter().filter(|name| !name.eq_ignore_ascii_case("ALL")).try_fold(0, |set, name| match number(name) {
        Some(n) => Ok(set | 1 << n),
        None => Err(LaunchError::Capability { name: name.clone(), problem: "no such capability".to_owned() }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: u64 = (1 << 41) - 1;

    fn check(add: &[&str], drop: &[&str], available: u64, expected: Result<u64, &str>) {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        let security = Security { add_capabilities: owned(add), drop_capabilities: owned(drop), ..Security::default() };
        let actual = Capabilities::of(&security, Capabilities(available)).map(|set| set.0).map_err(|e| e.to_string());
        assert_eq!(actual, expected.map_err(str::to_owned), "add {add:?} drop {drop:?}");
    }

    #[test]
    fn capabilities_are_added_and_dropped() {
        // Docker's default set, as `/proc/self/status` shows it.
        check(&[], &[], ALL, Ok(0xa804_25fb));
        check(&[], &["ALL"], ALL, Ok(0));
        check(&["NET_BIND_SERVICE"], &["ALL"], ALL, Ok(1 << 10));
        check(&["cap_net_admin"], &["MKNOD"], ALL, Ok((0xa804_25fb | 1 << 12) & !(1 << 27)));
        check(&["ALL"], &[], ALL & !(1 << 24), Ok(ALL & !(1 << 24)));
        check(&["ALL"], &["CHOWN"], ALL, Ok(ALL & !1));
    }

    #[test]
    fn unknown_and_unavailable_capabilities_are_refused() {
        check(&["NET_ADMINS"], &[], ALL, Err("capability NET_ADMINS: no such capability"));
        check(
            &["SYS_RESOURCE"],
            &[],
            ALL & !(1 << 24),
            Err("capability SYS_RESOURCE: the node itself does not have it, so it cannot be added"),
        );
    }
}
