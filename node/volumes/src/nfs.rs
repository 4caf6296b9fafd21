//! `nfs` volumes. As in the kubelet, the machine's `mount.nfs` negotiates the version and understands the options.

use std::io;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::storage::NfsSource;
use futures::future::BoxFuture;
use seam::blocking;

use super::programs;
use crate::context::Context;
use crate::kubelet_dir::create_directories;
use crate::kubelet_dir::is_mounted;

/// Timeout of a mount.
const TIMEOUT: Duration = Duration::from_mins(1);
const PACKAGE: &str = "nfs-common (Debian, Ubuntu) or nfs-utils";

/// The mount of an export for one pod.
#[derive(Debug, PartialEq, Eq)]
pub struct NfsMount {
    pub(crate) source: NfsSource,
    pub(crate) options: Vec<String>,
    /// Mount point, relative to the kubelet directory.
    pub target: PathBuf,
}

impl NfsMount {
    /// Mounts the export, unless it is mounted. The server is not asked in that case, so it may be down.
    pub fn mount<'a>(&'a self, context: &'a Arc<Context>) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.mount_once(context))
    }

    async fn mount_once(&self, context: &Arc<Context>) -> io::Result<()> {
        // The containers of a pod start concurrently.
        let _mounting = context.nfs_mounts.lock(&self.target).await;
        if is_mounted(context, &self.target).await? {
            return Ok(());
        }

        if self.source.server.starts_with('-') {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the server's name is invalid"));
        }

        // If `mount` started the helper, that would outlive a timeout.
        let mut command = programs::command("mount.nfs", PACKAGE)?;
        let target = context.kubelet_dir.join(&self.target);
        command.arg(self.export()).arg(&target).args(["-o", &self.options()]);
        blocking(move || create_directories(&target)).await?;

        let mut command = tokio::process::Command::from(command);
        let output = context.seam.timeout(TIMEOUT, command.kill_on_drop(true).output()).await;
        let late =
            |_| io::Error::new(io::ErrorKind::TimedOut, format!("the server has not responded within {TIMEOUT:?}"));
        programs::check("mount.nfs".as_ref(), &output.map_err(late)??)?;
        if is_mounted(context, &self.target).await? { Ok(()) } else { Err(io::Error::other("nothing was mounted")) }
    }

    /// Returns `SERVER:PATH`.
    pub fn export(&self) -> String {
        let NfsSource { server, path, .. } = &self.source;
        if server.parse::<Ipv6Addr>().is_ok() { format!("[{server}]:{path}") } else { format!("{server}:{path}") }
    }

    /// The node repeats failed mounts itself. A helper that continued in the background would mount after the pod's end.
    fn options(&self) -> String {
        let requested = self.options.iter().flat_map(|list| list.split(',')).map(str::trim);
        let kept = requested.filter(|option| !option.is_empty() && *option != "bg" && !option.starts_with("retry="));
        kept.chain(["retry=0"]).chain(self.source.read_only.then_some("ro")).collect::<Vec<_>>().join(",")
    }
}
