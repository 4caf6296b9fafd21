//! Runs the programs that change packet filters: `nft`, `iptables-restore` and others.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

/// Timeout of a program. Most need milliseconds, but a stuck kernel lock must not block the agent forever.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of an error message of a program, in bytes.
const MESSAGE_MAX: usize = 2000;

/// Failure of a program.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    /// It could not be started, or did not end in time.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It failed with this message.
    #[error("{0}")]
    Refused(String),
}

impl From<ProgramError> for io::Error {
    fn from(error: ProgramError) -> Self {
        match error {
            ProgramError::Io(error) => error,
            refused @ ProgramError::Refused(_) => Self::other(refused),
        }
    }
}

/// Runs a program in the network namespace of the calling thread. It must read all of `input` before it writes much.
pub(crate) async fn run(program: &str, arguments: &[&str], input: &str) -> Result<(), ProgramError> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    let mut stdin = child.stdin.take().ok_or_else(|| io::Error::other("no standard input"))?;

    let finish = async {
        // If it exits early, its exit code tells more than the EPIPE here.
        match stdin.write_all(input.as_bytes()).await {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error),
            _ => drop(stdin),
        }
        child.wait_with_output().await
    };
    let output = timeout(TIMEOUT, finish).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    if output.status.success() {
        return Ok(());
    }

    let mut message = String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
    message.truncate(message.floor_char_boundary(MESSAGE_MAX));
    Err(ProgramError::Refused(message))
}
