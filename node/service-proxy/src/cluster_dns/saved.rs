//! The names that the node knew last, in a file. A restarted node answers them while the control plane is away.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use seam::Seam;
use serde::de::DeserializeOwned;

use super::NodeDns;
use super::names::KnownServices;

/// Version of the file's format. Other versions are ignored, since the control plane knows everything.
const VERSION: u8 = 1;
/// Wait after a change for others that belong to it, such as the rest of a list.
const SETTLE: Duration = Duration::from_secs(5);
/// Shortest time between two versions of the file, because thousands of Services change all the time.
const PAUSE: Duration = Duration::from_mins(1);

/// Own addresses of the node, and the Services.
type Saved = (Vec<IpAddr>, KnownServices);

/// Reads the file; `None` if there is none of this version.
pub(super) fn read(file: &Path) -> Option<Saved> {
    read_versioned(file, VERSION)
}

/// Reads a file that has its version in the first byte; `None` if there is none of this version.
pub(super) fn read_versioned<T: DeserializeOwned>(file: &Path, expected: u8) -> Option<T> {
    let bytes = std::fs::read(file).ok()?;
    let (version, content) = bytes.split_first()?;
    if *version != expected {
        return None;
    }
    postcard::from_bytes(content)
        .inspect_err(|error| tracing::warn!(file = %file.display(), %error, "cannot read the saved names"))
        .ok()
}

/// Writes the file.
pub(super) async fn write(dns: &NodeDns, seam: &Seam) {
    let content = {
        let known = dns.known();
        let addresses = dns.0.wanted.borrow();
        postcard::to_vec(&(VERSION, &*addresses, &*known))
    };
    write_encoded(seam, &dns.0.file, content).await;
}

/// Replaces a file with the result of an encoding, or logs why it cannot.
pub(super) async fn write_encoded(seam: &Seam, path: &Path, content: Result<Vec<u8>, postcard::SerializerError<!, !>>) {
    let (disk, file) = (seam.disk().clone(), path.to_owned());
    let written = tokio::task::spawn_blocking(move || {
        disk.write_durably(&file, &content.map_err(std::io::Error::other)?).map_err(std::io::Error::other)
    });
    if let Err(error) = written.await.unwrap_or_else(|error| Err(error.into())) {
        tracing::warn!(file = %path.display(), %error, "cannot save the DNS names");
    }
}

/// Writes the file after changes.
pub(super) async fn follow(dns: NodeDns, seam: Seam) {
    let mut changes = dns.0.changes.subscribe();
    while changes.changed().await.is_ok() {
        seam.sleep(SETTLE).await;
        changes.mark_unchanged();
        write(&dns, &seam).await;
        seam.sleep(PAUSE).await;
    }
}
