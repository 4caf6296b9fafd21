//! AppArmor profiles, on kernels that have it.

mod default_profile;

use std::fs;
use std::path::Path;

pub use default_profile::{can_load_default_profile, load_default_profile};

use super::LaunchError;

/// Directories with the security attributes of this process: that of AppArmor alone, and that of the first security module.
const ATTRIBUTES: [&str; 2] = ["/proc/thread-self/attr/apparmor", "/proc/thread-self/attr"];
/// Whether the kernel enforces profiles.
const ENABLED: &str = "/sys/module/apparmor/parameters/enabled";
const DISABLED: &str = "AppArmor is not enabled on the node";

fn is_enabled() -> bool {
    fs::read_to_string(ENABLED).is_ok_and(|text| text.starts_with('Y'))
}

/// Asks the kernel to confine the next program of this process by a profile (the kernel's `admin-guide/LSM/apparmor`).
/// The profile is loaded already.
pub(super) fn change_profile_on_exec(profile: &str) -> Result<(), LaunchError> {
    request("exec", "exec", profile)
}

/// Confines this process by a profile at once.
pub(super) fn change_profile(profile: &str) -> Result<(), LaunchError> {
    request("current", "changeprofile", profile)
}

fn request(attribute: &str, command: &str, profile: &str) -> Result<(), LaunchError> {
    let refused = |problem: String| LaunchError::AppArmor { profile: profile.to_owned(), problem };
    let absent = || refused(DISABLED.to_owned());
    let file = ATTRIBUTES
        .into_iter()
        .map(|dir| Path::new(dir).join(attribute))
        .find(|file| file.exists())
        .ok_or_else(absent)?;
    fs::write(file, format!("{command} {profile}")).map_err(|error| match error.kind() {
        // Without any security module the file exists, but cannot be written.
        std::io::ErrorKind::InvalidInput => absent(),
        _ => refused(format!("the node has not loaded it, or refuses it: {error}")),
    })
}
