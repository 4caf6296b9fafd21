//! The profile of containers with `appArmorProfile.type: RuntimeDefault`. As containerd does, the node loads it when it
//! is first needed.

use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use runtime_contract::APPARMOR_DEFAULT;

use super::super::LaunchError;

/// The kernel's list of profiles, one a line: `name (mode)`. Tools that reload an administrator's profiles may remove
/// ours, so it is read before each use.
const LOADED: &str = "/sys/kernel/security/apparmor/profiles";
/// File that exists if systemd runs in a container.
const CONTAINER_MARK: &str = "/run/systemd/container";
/// Profile of this process.
const OWN: &str = "/proc/self/attr/current";
/// Rules of AppArmor 3.0: with these, later releases do not restrict what this profile does not mention.
const RULES_VERSION: &str = "abi/3.0";
/// Directory of the administrator's profiles, and of files that profiles include.
const DIRECTORY: &str = "/etc/apparmor.d";
/// Program that compiles and loads profiles, and where it is looked for.
const PARSER: &str = "apparmor_parser";
const PARSER_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Timeout of the program, which usually needs a few milliseconds, and interval of checks whether it has ended.
const PARSER_TIMEOUT: Duration = Duration::from_secs(60);
const PARSER_POLL: Duration = Duration::from_millis(2);

/// Rules of the profile: everything is allowed that other barriers allow, except to mount and to change the kernel.
const RULES: &str = "  file,
  network,
  unix,
  capability,
  umount,
  signal (send, receive) peer=bireme-default,
  ptrace peer=bireme-default,

  deny mount,
  deny /proc/{kcore,sysrq-trigger} rwklx,
  deny /proc/{acpi,bus,fs,irq,scsi,tty}/** w,
  deny /proc/sys/{abi,crypto,debug,dev,fs,net,user,vm}/** w,
  deny /sys/{devices/virtual/powercap,firmware,kernel/security}/** rwklx,
  deny /sys/{block,bus,class,dev,devices,hypervisor,kernel,module,power}/** wklx,
";

/// Whether this machine can use the profile, by containerd's conditions: the kernel has AppArmor, its file system is
/// mounted, the parser is installed, and the node does not itself run in a container.
pub fn can_load_default_profile() -> bool {
    let has_parser = || PARSER_PATH.split(':').any(|dir| Path::new(dir).join(PARSER).is_file());
    // systemd does not pass the variable `container` on to services, but records it in this file.
    let is_in_container =
        || std::env::var_os("container").is_some_and(|name| !name.is_empty()) || Path::new(CONTAINER_MARK).exists();
    super::is_enabled() && fs::File::open(LOADED).is_ok() && has_parser() && !is_in_container()
}

/// Loads the default profile, unless the kernel has it.
///
/// # Errors
/// The kernel has no AppArmor, the node has no `apparmor_parser`, or that fails.
pub fn load_default_profile() -> Result<(), LaunchError> {
    let failed = |problem: String| LaunchError::AppArmor { profile: APPARMOR_DEFAULT.to_owned(), problem };
    if !super::is_enabled() {
        return Err(failed(super::DISABLED.to_owned()));
    }
    if fs::read_to_string(LOADED).is_ok_and(|profiles| lists_default(&profiles)) {
        return Ok(());
    }
    let own = fs::read_to_string(OWN).unwrap_or_default();
    let text = profile(Path::new(DIRECTORY).join(RULES_VERSION).exists(), &own);
    load(&text).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => failed(format!("cannot load it without {PARSER}: install the package apparmor")),
        _ => failed(format!("cannot load it: {error}")),
    })
}

fn lists_default(profiles: &str) -> bool {
    profiles.lines().any(|line| line.split(" (").next() == Some(APPARMOR_DEFAULT))
}

/// Returns the profile's text. `own` is the profile of this process, which sends signals to containers.
fn profile(has_rules_version: bool, own: &str) -> String {
    let version = if has_rules_version { format!("abi <{RULES_VERSION}>,\n") } else { String::new() };
    let own = own.trim().split(" (").next().filter(|own| !own.is_empty()).unwrap_or("unconfined");
    format!(
        "{version}profile {APPARMOR_DEFAULT} flags=(attach_disconnected, mediate_deleted) {{\n  \
         signal (receive) peer=\"{own}\",\n{RULES}}}\n"
    )
}

/// Compiles a profile and gives it to the kernel.
fn load(profile: &str) -> io::Result<()> {
    let mut parser = Command::new(PARSER)
        .args(["--replace", "--skip-cache"])
        .env("PATH", PARSER_PATH)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let sent = parser.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(profile.as_bytes()));
    let succeeded = wait(&mut parser)?;
    sent?;
    if succeeded {
        return Ok(());
    }
    let mut problem = String::new();
    if let Some(mut stderr) = parser.stderr.take() {
        stderr.read_to_string(&mut problem)?;
    }
    Err(io::Error::other(problem.trim().to_owned()))
}

/// Waits for the end of a program; returns whether it succeeded.
fn wait(program: &mut Child) -> io::Result<bool> {
    let deadline = Instant::now() + PARSER_TIMEOUT;
    loop {
        if let Some(status) = program.try_wait()? {
            return Ok(status.success());
        }
        if Instant::now() > deadline {
            program.kill()?;
            program.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        thread::sleep(PARSER_POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loaded_profile_is_found_by_its_whole_name() {
        assert!(lists_default("docker-default (enforce)\nbireme-default (enforce)\n"));
        assert!(!lists_default("bireme-default-2 (enforce)\nbireme-defaul (enforce)\n"));
    }

    #[test]
    fn the_profile_names_the_sender_of_signals() {
        let first = |version, own| profile(version, own).lines().take(2).map(str::to_owned).collect::<Vec<_>>();
        let head = "profile bireme-default flags=(attach_disconnected, mediate_deleted) {";
        assert_eq!(first(false, "unconfined\n"), [head, "  signal (receive) peer=\"unconfined\","]);
        assert_eq!(first(true, "a b (enforce)\n"), ["abi <abi/3.0>,", head]);
        assert!(profile(true, "a b (enforce)\n").contains("peer=\"a b\","));
        assert!(profile(false, "").ends_with("wklx,\n}\n"));
    }
}
