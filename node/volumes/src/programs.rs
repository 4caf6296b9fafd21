//! Runs the machine's own storage tools, such as `mount` and `mkfs.ext4`.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Directories of such tools, whatever the node's `PATH` is.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the command for a tool, or an error that names the package with it.
pub(super) fn command(name: &str, package: &str) -> io::Result<Command> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let mut directories = std::env::split_paths(PATH).chain(std::env::split_paths(&inherited));
    let missing = || io::Error::new(io::ErrorKind::NotFound, format!("this node has no {name}: install {package}"));
    let directory = directories.find(|directory| directory.join(name).is_file()).ok_or_else(missing)?;

    let mut command = Command::new(directory.join(name));
    command.env("PATH", PATH).env("LC_ALL", "C").stdin(Stdio::null());
    Ok(command)
}

/// Returns what a tool has printed, or its message if it has failed.
pub(super) fn check(program: &OsStr, output: &Output) -> io::Result<String> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let name = Path::new(program).file_name().unwrap_or(program).display();
    Err(io::Error::other(format!(
        "{name} failed ({}): {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    )))
}

/// Runs a tool to its end.
pub(super) fn run(command: &mut Command) -> io::Result<String> {
    let output = command.output()?;
    check(command.get_program(), &output)
}
