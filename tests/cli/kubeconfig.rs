//! Kubeconfigs that a command cannot use.

use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::support::BIREME;

/// Id of a user and group without files.
const USER: u32 = 61_112;

#[test]
fn a_user_who_may_not_read_the_kubeconfig_is_told_what_to_do() {
    // Like the kubeconfig of `up`, a temporary file is readable only by its owner.
    let kubeconfig = tempfile::NamedTempFile::new().unwrap();

    let mut command = Command::new(BIREME);
    let output =
        command.args(["get", "pods"]).env("KUBECONFIG", kubeconfig.path()).uid(USER).gid(USER).output().unwrap();

    let expected = format!(
        "error: cannot read the kubeconfig {}: permission denied; run this command with sudo, or use a kubeconfig that your \
         user can read (see docs/start/kubectl.md)\n",
        kubeconfig.path().display()
    );
    assert_eq!((output.status.code(), String::from_utf8(output.stderr).unwrap()), (Some(1), expected));
}
