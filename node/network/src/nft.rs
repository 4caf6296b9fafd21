//! Loads rules into the kernel with the program `nft`: one transaction that takes effect as a whole or not at all.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::error::NetworkError;

/// Timeout of `nft`, which needs milliseconds; a stuck kernel lock must not block the agent for
/// ever.
const NFT_TIMEOUT: Duration = Duration::from_secs(30);
/// Description of the attempt, for errors. A missing program is the likely cause.
const RUN_NFT: &str = "run nft (package nftables)";
/// Most bytes of an error message of `nft`.
const MESSAGE_MAX: usize = 2000;

/// Loads rules in the network namespace of the calling thread.
pub(crate) fn load<'a>(table: &'a str, rules: &'a str) -> BoxFuture<'a, Result<(), NetworkError>> {
    Box::pin(async move {
        let mut child = Command::new("nft")
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(NetworkError::io(RUN_NFT))?;
        let mut stdin =
            child.stdin.take().ok_or_else(|| NetworkError::io(RUN_NFT)(io::Error::other("no standard input")))?;
        let run = async {
            // `nft` reads all input before it writes anything. If it exits early, its exit code tells more than the EPIPE
            // here.
            match stdin.write_all(rules.as_bytes()).await {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error),
                _ => drop(stdin),
            }
            child.wait_with_output().await
        };
        let timed_out = |_| NetworkError::io(RUN_NFT)(io::Error::from(io::ErrorKind::TimedOut));
        let output = timeout(NFT_TIMEOUT, run).await.map_err(timed_out)?.map_err(NetworkError::io(RUN_NFT))?;
        if output.status.success() {
            return Ok(());
        }
        let mut message = String::from_utf8_lossy(&output.stderr).into_owned();
        message.truncate(message.floor_char_boundary(MESSAGE_MAX));
        Err(NetworkError::Nft { table: table.to_owned(), message })
    })
}
