//! Confinement of the compile child.

use std::path::Path;

use nix::sys::prctl;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;

use crate::isolation::isolate;

/// File descriptors of the child: three, one for compiled functions, and some for the code generator's threads.
const MAX_DESCRIPTORS: u64 = 32;

/// Limits as passed on the child's command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    /// CPU time in seconds.
    pub(super) cpu: u64,
    /// Writable memory in bytes.
    pub(super) memory: u64,
    /// Longest input, in bytes.
    pub(super) input: u64,
    /// Longest output, in bytes.
    pub(super) output: u64,
}

impl Limits {
    pub(super) fn to_args(self) -> [String; 4] {
        [self.cpu, self.memory, self.input, self.output].map(|number| number.to_string())
    }

    pub(super) fn from_args(arguments: &[String]) -> Option<Self> {
        let [cpu, memory, input, output] = arguments else { return None };
        let parse = |text: &String| text.parse().ok();
        Some(Self { cpu: parse(cpu)?, memory: parse(memory)?, input: parse(input)?, output: parse(output)? })
    }
}

/// Sets the limits, and removes access to everything but the open descriptors and the files in `root`. Must run
/// while the process has one thread.
pub(super) fn confine(limits: &Limits, root: Option<&Path>) -> nix::Result<()> {
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    // A large artifact may need more memory than the machine has left. The kernel then kills the compiler, not a pod.
    // Without /proc, the limits still apply.
    drop(std::fs::write("/proc/self/oom_score_adj", "1000"));
    prctl::set_no_new_privs()?;
    // One more second turns a handled SIGXCPU into SIGKILL.
    setrlimit(Resource::RLIMIT_CPU, limits.cpu, limits.cpu + 1)?;
    setrlimit(Resource::RLIMIT_DATA, limits.memory, limits.memory)?;
    setrlimit(Resource::RLIMIT_FSIZE, limits.output, limits.output)?;
    setrlimit(Resource::RLIMIT_NOFILE, MAX_DESCRIPTORS, MAX_DESCRIPTORS)?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    isolate(root)?;
    // A change of the user clears it.
    prctl::set_pdeathsig(Signal::SIGKILL)
}
