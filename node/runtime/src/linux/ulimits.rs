//! Resource limits of the processes of containers (getrlimit(2)). They do not depend on how Bireme was started.

use std::fs;

use nix::errno::Errno;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use runtime_contract::Ulimit;

use super::LaunchError;

const UNLIMITED: [u64; 2] = [RLIM_INFINITY; 2];

/// Each resource with its default soft and hard limit, which are those of Docker and k3s as systemd services.
const RESOURCES: [(&str, Resource, [u64; 2]); 16] = [
    ("as", Resource::RLIMIT_AS, UNLIMITED),
    ("core", Resource::RLIMIT_CORE, UNLIMITED),
    ("cpu", Resource::RLIMIT_CPU, UNLIMITED),
    ("data", Resource::RLIMIT_DATA, UNLIMITED),
    ("fsize", Resource::RLIMIT_FSIZE, UNLIMITED),
    ("locks", Resource::RLIMIT_LOCKS, UNLIMITED),
    ("memlock", Resource::RLIMIT_MEMLOCK, [8 << 20; 2]),
    ("msgqueue", Resource::RLIMIT_MSGQUEUE, [819_200; 2]),
    ("nice", Resource::RLIMIT_NICE, [0; 2]),
    ("nofile", Resource::RLIMIT_NOFILE, [1 << 20; 2]),
    ("nproc", Resource::RLIMIT_NPROC, UNLIMITED),
    ("rss", Resource::RLIMIT_RSS, UNLIMITED),
    ("rtprio", Resource::RLIMIT_RTPRIO, [0; 2]),
    ("rttime", Resource::RLIMIT_RTTIME, UNLIMITED),
    // Its default is half of `kernel.threads-max`.
    ("sigpending", Resource::RLIMIT_SIGPENDING, UNLIMITED),
    ("stack", Resource::RLIMIT_STACK, [8 << 20, RLIM_INFINITY]),
];

/// Returns the resource of a name such as `nofile`.
pub fn ulimit_resource(name: &str) -> Option<Resource> {
    RESOURCES.into_iter().find(|(known, ..)| *known == name).map(|(_, resource, _)| resource)
}

/// The limits of a process.
#[derive(Debug)]
pub(super) struct Ulimits {
    requested: Vec<Ulimit>,
    pending_signals: Option<u64>,
}

impl Ulimits {
    /// Reads the node's `/proc`, so it must be called outside the container.
    pub(super) fn new(requested: &[Ulimit]) -> Self {
        let threads = fs::read_to_string("/proc/sys/kernel/threads-max").ok();
        let pending_signals = threads.and_then(|text| text.trim().parse::<u64>().ok()).map(|threads| threads / 2);
        Self { requested: requested.to_vec(), pending_signals }
    }

    /// Sets the requested limits of this process, and the defaults for all other resources.
    pub(super) fn set(&self) -> Result<(), LaunchError> {
        for (name, resource, default) in RESOURCES {
            let default =
                if name == "sigpending" { self.pending_signals.map(|limit| [limit; 2]) } else { Some(default) };
            // A default must not lower a hard limit that the request needs, because raising it takes a capability.
            if let Some(limits) = default.filter(|_| self.requested.iter().all(|limit| limit.name != name)) {
                set_at_most(resource, limits).map_err(LaunchError::system(format!("set ulimit {name}")))?;
            }
        }

        self.requested.iter().try_for_each(|Ulimit { name, soft, hard }| {
            let set = ulimit_resource(name).ok_or(Errno::EINVAL).and_then(|resource| setrlimit(resource, *soft, *hard));
            set.map_err(LaunchError::system(format!("set ulimit {name}")))
        })
    }
}

/// Sets a limit. A node without `CAP_SYS_RESOURCE` cannot exceed its own hard limit, and uses that one.
fn set_at_most(resource: Resource, [soft, hard]: [u64; 2]) -> Result<(), Errno> {
    match setrlimit(resource, soft, hard) {
        Err(Errno::EPERM) => {
            let (_, maximum) = getrlimit(resource)?;
            setrlimit(resource, soft.min(maximum), hard.min(maximum))
        }
        result => result,
    }
}
