//! The mounted cgroup file systems.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use file_io::mountinfo::{self, MountEntry};
use runtime_contract::privileges::Privileges;

use super::{Cgroup, CgroupError, files};

/// The controllers that Bireme uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Controller {
    /// CPU weight and quota.
    Cpu,
    /// CPU time accounting; its own controller on v1 only.
    Cpuacct,
    /// CPUs and memory nodes.
    Cpuset,
    /// Memory limit and accounting.
    Memory,
    /// Number of tasks.
    Pids,
    /// Device access; v1 only.
    Devices,
    /// Freezing; v1 only.
    Freezer,
    /// Huge pages; a hybrid host may have it in either tree.
    Hugetlb,
    /// Block I/O accounting; v1 only.
    Blkio,
    /// Block I/O accounting; v2 only.
    Io,
}

impl Controller {
    const ALL: [Self; 9] = [
        Self::Cpu,
        Self::Cpuacct,
        Self::Cpuset,
        Self::Memory,
        Self::Pids,
        Self::Devices,
        Self::Freezer,
        Self::Hugetlb,
        Self::Blkio,
    ];

    /// The kernel's name, as in mount options and `cgroup.controllers`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Cpuacct => "cpuacct",
            Self::Cpuset => "cpuset",
            Self::Memory => "memory",
            Self::Pids => "pids",
            Self::Devices => "devices",
            Self::Freezer => "freezer",
            Self::Hugetlb => "hugetlb",
            Self::Blkio => "blkio",
            Self::Io => "io",
        }
    }
}

/// Mount points of the cgroup trees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CgroupMounts {
    /// cgroup v2 alone.
    Unified {
        /// Mount point.
        root: PathBuf,
    },
    /// cgroup v1 controllers, with a controller-less v2 tree on hybrid hosts.
    Legacy {
        /// Mount point of each controller; several may share one.
        controllers: BTreeMap<Controller, PathBuf>,
        /// Mount point of the v2 tree.
        v2_root: Option<PathBuf>,
        /// Mount points of trees that Bireme does not use. Other runtimes create cgroups in them, below ours too.
        unused_roots: Vec<PathBuf>,
    },
    /// A node without root cannot create cgroups: they contain no processes and limit nothing.
    Unprivileged,
}

/// The cgroup trees of this host, as seen from this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hierarchy {
    mounts: Arc<CgroupMounts>,
}

impl Hierarchy {
    /// Returns the trees that a node with these privileges uses. Without root these are none: cgroups contain no
    /// processes and limit nothing.
    ///
    /// # Errors
    /// Same as [`Hierarchy::detect`].
    pub fn of(privileges: Privileges) -> Result<Self, CgroupError> {
        match privileges {
            Privileges::Root => Self::detect(),
            Privileges::Rootless if is_delegated() => {
                Ok(Self { mounts: Arc::new(CgroupMounts::Unified { root: DELEGATED_ROOT.into() }) })
            }
            Privileges::Rootless | Privileges::None => Ok(Self { mounts: Arc::new(CgroupMounts::Unprivileged) }),
        }
    }

    /// Finds the trees in `/proc/self/mountinfo`.
    ///
    /// # Errors
    /// The file cannot be read, or shows neither a v2 tree nor v1 controllers.
    pub fn detect() -> Result<Self, CgroupError> {
        let mountinfo = files::read(Path::new("/proc/self/mountinfo"))?;
        let layout = parse(&mountinfo).ok_or(CgroupError::NotMounted)?;
        Ok(Self { mounts: Arc::new(layout) })
    }

    /// Whether cgroups can be created.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        *self.mounts != CgroupMounts::Unprivileged
    }

    /// Whether this host has only cgroup v2.
    #[must_use]
    pub fn is_unified(&self) -> bool {
        matches!(*self.mounts, CgroupMounts::Unified { .. })
    }

    /// Returns the cgroup with this name, e.g. `bireme-node1/pod-<uid>/<container>`, below the root of every mounted
    /// tree. It is not created yet.
    ///
    /// # Errors
    /// The name is empty, absolute or contains `..`.
    pub fn group(&self, name: &str) -> Result<Cgroup, CgroupError> {
        let plain = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
        if name.is_empty() || !plain {
            return Err(CgroupError::Name(name.to_owned()));
        }
        Ok(Cgroup::new(Arc::clone(&self.mounts), name.to_owned()))
    }
}

/// The mount point of the cgroup that is delegated to a rootless node.
const DELEGATED_ROOT: &str = "/sys/fs/cgroup";

fn is_delegated() -> bool {
    nix::unistd::access(&Path::new(DELEGATED_ROOT).join("cgroup.subtree_control"), nix::unistd::AccessFlags::W_OK)
        .is_ok()
}

/// Parses a `mountinfo` file (proc_pid_mountinfo(5)). Of several mounts of one tree the first one is used.
fn parse(mountinfo: &str) -> Option<CgroupMounts> {
    let mut unified = None;
    let mut controllers = BTreeMap::new();
    let mut others = Vec::new();
    for MountEntry { point, file_system, super_options, .. } in mountinfo::parse(mountinfo.as_bytes()) {
        match file_system.to_str() {
            Some("cgroup2") if unified.is_none() => unified = Some(point),
            Some("cgroup") => {
                let options = super_options.to_string_lossy();
                let present = Controller::ALL.into_iter().filter(|c| options.split(',').any(|o| o == c.name()));
                let present: Vec<Controller> = present.collect();
                if present.is_empty() {
                    others.push(point.clone());
                }
                for controller in present {
                    controllers.entry(controller).or_insert_with(|| point.clone());
                }
            }
            _ => {}
        }
    }
    let limits_on_v1 =
        [Controller::Cpu, Controller::Memory, Controller::Pids].iter().any(|c| controllers.contains_key(c));
    match (limits_on_v1, unified) {
        (true, tracking) => Some(CgroupMounts::Legacy { controllers, v2_root: tracking, unused_roots: others }),
        (false, root) => root.map(|root| CgroupMounts::Unified { root }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(mountinfo: &str, expected: Option<&CgroupMounts>) {
        assert_eq!(parse(mountinfo).as_ref(), expected);
    }

    #[test]
    fn a_single_v2_tree_is_unified() {
        check(
            "35 24 0:30 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n",
            Some(&CgroupMounts::Unified { root: "/sys/fs/cgroup".into() }),
        );
    }

    #[test]
    fn v1_controllers_are_preferred_and_the_first_mount_is_used() {
        check(
            "1 0 0:1 / /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
             2 0 0:2 / /cg/memory rw - cgroup cgroup rw,memory\n\
             3 0 0:2 / /again/memory rw - cgroup cgroup rw,memory\n\
             4 0 0:3 / /cg/systemd rw - cgroup cgroup rw,name=systemd\n\
             5 0 0:4 / /cg/unified rw - cgroup2 cgroup2 rw\n",
            Some(&CgroupMounts::Legacy {
                controllers: BTreeMap::from([
                    (Controller::Cpu, "/cg/cpu".into()),
                    (Controller::Cpuacct, "/cg/cpu".into()),
                    (Controller::Memory, "/cg/memory".into()),
                ]),
                v2_root: Some("/cg/unified".into()),
                unused_roots: vec!["/cg/systemd".into()],
            }),
        );
    }

    #[test]
    fn a_v1_tree_without_controllers_is_not_legacy() {
        check(
            "4 0 0:3 / /cg/systemd rw - cgroup cgroup rw,name=systemd\n5 0 0:4 / /cg/unified rw - cgroup2 cgroup2 rw\n",
            Some(&CgroupMounts::Unified { root: "/cg/unified".into() }),
        );
    }

    #[test]
    fn a_host_without_cgroup_trees_has_no_mounts() {
        check("1 0 0:1 / / rw - ext4 /dev/vda rw\n", None);
    }

    #[test]
    fn without_root_a_cgroup_ignores_limits_and_processes() {
        let group = Hierarchy::of(Privileges::None).unwrap().group("node/pod").unwrap();
        group.create(&runtime_contract::Limits { memory: Some(1), ..Default::default() }).unwrap();
        group.add_current_process().unwrap();
        assert_eq!((group.procs().unwrap(), group.exists(), group.oom_kills().unwrap()), (Vec::new(), false, 0));
        group.kill_all().unwrap();
        group.remove().unwrap();
        assert!(group.usage().unwrap_err().to_string().contains("root"));
    }

    #[test]
    fn names_with_parent_directories_are_refused() {
        let hierarchy = Hierarchy { mounts: Arc::new(CgroupMounts::Unified { root: "/cg".into() }) };
        for name in ["", "/a", "a/../b", "..", "./a"] {
            assert!(hierarchy.group(name).is_err(), "{name:?} was accepted");
        }
    }
}
