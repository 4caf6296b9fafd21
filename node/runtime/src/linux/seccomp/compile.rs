//! Chooses the filter of a container, compiles and loads it.

use std::fs;
use std::sync::{Arc, OnceLock};

use runtime_contract::{Seccomp, Security};
use seccompiler::BpfProgram;

use super::super::error::errno_of;
use super::super::{LaunchError, capability, sys};
use super::default::deciding_capabilities;
use super::{Profile, default_profile, oci, program};

/// Largest profile file; Docker's has 20 KiB.
const PROFILE_MAX: u64 = 1 << 20;

/// A compiled profile, or none.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    program: Option<Arc<BpfProgram>>,
}

/// The default profile for the default capabilities, once [`Filter::preload`] has compiled it.
static DEFAULT_FILTER: OnceLock<Filter> = OnceLock::new();

impl Filter {
    /// Returns the filter for a container. `has` returns whether it has a capability, because our own profile allows
    /// system calls by capabilities.
    ///
    /// # Errors
    /// A profile file cannot be read or parsed.
    pub fn of(security: &Security, has: impl Fn(&str) -> bool) -> Result<Self, LaunchError> {
        match &security.seccomp {
            Seccomp::RuntimeDefault if security.privileged => Ok(Self::default()),
            Seccomp::Unconfined => Ok(Self::default()),
            Seccomp::RuntimeDefault => match DEFAULT_FILTER.get().filter(|_| has_default_capabilities(&has)) {
                Some(usual) => Ok(usual.clone()),
                None => Self::compile(&default_profile(has)),
            },
            Seccomp::Localhost(path) => {
                let name = path.display().to_string();
                let failed = |problem: String| LaunchError::Seccomp { profile: name.clone(), problem };
                let missing = |error| LaunchError::NoSeccomp { profile: name.clone(), source: errno_of(&error) };
                let size = fs::metadata(path).map_err(missing)?.len();
                if size > PROFILE_MAX {
                    return Err(failed(format!("it has {size} bytes, more than {PROFILE_MAX}")));
                }
                let text = fs::read_to_string(path).map_err(missing)?;
                Self::compile(&oci::parse(&name, &text, has)?)
            }
        }
    }

    /// Compiles the filter that most containers use before the process forks: children share the memory, and starts
    /// need not compile it.
    ///
    /// # Errors
    /// The profile cannot be compiled for this architecture.
    pub fn preload() -> Result<(), LaunchError> {
        let usual = Self::compile(&default_profile(capability::is_default))?;
        // An earlier call has stored the same filter.
        DEFAULT_FILTER.get_or_init(|| usual);
        Ok(())
    }

    /// Checks whether a container's own profile can be used, before anything is created.
    ///
    /// # Errors
    /// Same as [`Filter::of`].
    pub fn verify(security: &Security) -> Result<(), LaunchError> {
        match security.seccomp {
            Seccomp::Localhost(_) => Self::of(security, |_| true).map(drop),
            Seccomp::RuntimeDefault | Seccomp::Unconfined => Ok(()),
        }
    }

    /// Compiles a profile.
    ///
    /// # Errors
    /// A rule cannot be compiled, or the program would be too long.
    pub fn compile(profile: &Profile) -> Result<Self, LaunchError> {
        let failed = |problem: String| LaunchError::Seccomp { profile: profile.name.clone(), problem };
        Ok(Self { program: Some(Arc::new(program::build(profile).map_err(failed)?)) })
    }

    /// Loads the filter for this process and its later programs. Needs `CAP_SYS_ADMIN` or no-new-privileges.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn load(&self) -> Result<(), LaunchError> {
        self.load_with(0)
    }

    /// Like [`Filter::load`], but the CPU keeps speculating. By default, kernels before 5.16 restrict that for every
    /// process with a filter, which slows all of its code.
    pub(crate) fn load_keeping_speculation(&self) -> Result<(), LaunchError> {
        self.load_with(libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW)
    }

    fn load_with(&self, flags: libc::c_ulong) -> Result<(), LaunchError> {
        let Some(program) = &self.program else { return Ok(()) };
        sys::load_filter(program, flags).map_err(LaunchError::system("load the seccomp filter"))
    }
}

/// Whether these capabilities lead to the same profile as the default capabilities.
fn has_default_capabilities(has: impl Fn(&str) -> bool) -> bool {
    deciding_capabilities().all(|name| has(name) == capability::is_default(name))
}
