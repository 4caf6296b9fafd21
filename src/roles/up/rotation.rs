//! Events of the children, and new credentials for a running node while the cluster's CAs are rotated.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use nix::sys::signal::Signal;

use super::Cluster;
use crate::roles::child::{Child, ChildEvent, print_warning};
use crate::roles::identity::Identity;
use crate::roles::launch::NEW_CREDENTIALS;
use crate::roles::private_files::write_private;

impl Cluster {
    /// Waits until a child exits unexpectedly, and returns the reason.
    pub(crate) async fn wait_for_failure(&mut self) -> anyhow::Error {
        loop {
            if let ChildEvent::Failed(error) = self.next_event().await {
                return error;
            }
        }
    }

    /// Waits for an event of any child on this machine, and keeps a rootless node connected meanwhile.
    pub(super) async fn next_event(&mut self) -> ChildEvent {
        let event = async |child: &mut Option<Child>| match child {
            Some(child) => child.next_event().await,
            None => std::future::pending().await,
        };
        let mut others: FuturesUnordered<_> = self.others.iter_mut().map(|node| Box::pin(node.next_event())).collect();
        let connection = async {
            match &mut self.namespaces {
                Some(namespaces) => namespaces.keep_connected(&self.instance.run_dir(), print_warning).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            never = connection => match never {},
            event = event(&mut self.server) => event,
            event = event(&mut self.node) => event,
            Some(event) = others.next() => event,
        }
    }

    /// Renews the kubeconfig and the credentials of all nodes on this machine, without restarting anything.
    pub(super) async fn follow_rotation(&mut self) -> anyhow::Result<()> {
        let mut result = self.renew_in_place().await;
        for node in &mut self.others {
            result = result.and(node.renew_in_place().await);
        }
        result
    }

    async fn renew_in_place(&mut self) -> anyhow::Result<()> {
        let credentials = match &self.identity {
            Some(identity) => {
                let identity = Box::pin(identity.follow_rotation(&self.instance.data)).await?;
                Some(Identity::credentials(self.identity.insert(identity)))
            }
            None => self.renew_server_certificates().await?,
        };

        let (Some(credentials), Some(node)) = (credentials, &self.node) else { return Ok(()) };
        write_private(&self.instance.node_dir().join(NEW_CREDENTIALS), &serde_json::to_string(&credentials)?)?;
        node.signal(Signal::SIGUSR1)
    }
}
