//! The names that the node knew last, in a file. A restarted node answers them while the control plane is away.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use seam::Seam;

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
    let bytes = std::fs::read(file).ok()?;
    let (version, content) = bytes.split_first()?;
    if *version != VERSION {
        return None;
    }
    let failed =
        |error: &postcard::Error| tracing::warn!(file = %file.display(), %error, "cannot read the saved names");
    postcard::from_bytes(content).inspect_err(failed).ok()
}

/// Writes the file.
pub(super) async fn write(dns: &NodeDns, seam: &Seam) {
    let content = {
        let known = dns.known();
        let addresses = dns.0.wanted.borrow();
        postcard::to_extend(&(&*addresses, &*known), vec![VERSION])
    };
    let (disk, file) = (seam.disk().clone(), dns.0.file.clone());
    let written = tokio::task::spawn_blocking(move || {
        disk.write_durably(&file, &content.map_err(std::io::Error::other)?).map_err(std::io::Error::other)
    });
    if let Err(error) = written.await.unwrap_or_else(|error| Err(error.into())) {
        tracing::warn!(file = %dns.0.file.display(), %error, "cannot save the names of Services");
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
