//! Notifications for a service manager that started this process as a service of `Type=notify` (sd_notify(3)).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use cli::progress::Progress;
use processes::NOTIFY_SOCKET;

/// Timeout of sending to a service manager whose queue is full.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of characters of a status. systemd drops a message of more than 4096 bytes.
const STATUS_MAX: usize = 1000;

/// Reports that the start is complete, if a service manager waits for that.
pub(super) fn notify_ready(progress: &Progress) {
    let Some(socket) = std::env::var_os(NOTIFY_SOCKET).filter(|socket| !socket.is_empty()) else { return };
    if let Err(error) = send(&socket, "READY=1\n") {
        progress.print_line(&format!("cannot report readiness to systemd at {}: {error}", socket.display()));
    }
}

/// Reports why this process exits, for `systemctl status`.
pub(crate) fn notify_failure(error: &anyhow::Error) {
    let Some(socket) = std::env::var_os(NOTIFY_SOCKET).filter(|socket| !socket.is_empty()) else { return };
    // A line break would begin another assignment.
    let status: String = format!("{error:#}").replace(char::is_control, " ").chars().take(STATUS_MAX).collect();
    // The error is printed in any case.
    send(&socket, &format!("STATUS=error: {status}\n")).unwrap_or_default();
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    std_ext::retry_interrupted(|| sender.send_to_addr(message.as_bytes(), &address)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_begins_with_an_at_sign_is_an_abstract_socket() {
        let name = format!("bireme-notify-test-{}", std::process::id());
        let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        send(OsStr::new(&format!("@{name}")), "READY=1\n").unwrap();

        let mut message = [0; 64];
        let length = manager.recv(&mut message).unwrap();
        assert_eq!(&message[..length], b"READY=1\n");
    }
}
