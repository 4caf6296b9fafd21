//! Follows the kernel's notifications about changes that other programs make to nftables.

use std::io;

use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::error::NetworkError;
use super::netlink::{NetlinkSocket, find_attribute};
use super::set_elements::SUBSYSTEM;
use super::sys::registered;
use super::tables::TABLE_NAME;

/// Numbers from `linux/netfilter/nfnetlink.h` and `nf_tables.h`.
const NFTABLES_GROUP: u32 = 7;
const DELETE_TABLE: u16 = SUBSYSTEM << 8 | 2;
/// The tables of iptables, which ufw and Docker use, and of firewalld.
const FIREWALL_TABLES: [&[u8]; 2] = [b"filter\0", b"firewalld\0"];

/// A subscription to the changes of nftables in one network namespace.
#[derive(Debug)]
pub struct RulesetMonitor {
    deletions: watch::Sender<()>,
    firewall_changes: watch::Sender<()>,
    task: JoinHandle<()>,
}

impl Drop for RulesetMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl RulesetMonitor {
    /// Subscribes in the network namespace of the calling thread. `name` is the prefix of the node's own tables.
    pub(crate) fn start(name: String) -> Result<Self, NetworkError> {
        let socket = NetlinkSocket::subscribed(NFTABLES_GROUP).and_then(registered);
        let socket = socket.map_err(NetworkError::io("subscribe to changes of nftables"))?;
        let (deletions, firewall_changes) = (watch::Sender::new(()), watch::Sender::new(()));
        let task = tokio::spawn(follow(socket, name, deletions.clone(), firewall_changes.clone()));
        Ok(Self { deletions, firewall_changes, task })
    }

    /// Notifies that a table of the node may have been deleted. The node's own replacements of tables count too.
    #[must_use]
    pub fn deletions(&self) -> watch::Receiver<()> {
        self.deletions.subscribe()
    }

    /// Notifies that the rules of ufw, firewalld or Docker may have changed.
    #[must_use]
    pub fn firewall_changes(&self) -> watch::Receiver<()> {
        self.firewall_changes.subscribe()
    }
}

async fn follow(
    socket: AsyncFd<NetlinkSocket>,
    name: String,
    deletions: watch::Sender<()>,
    firewall_changes: watch::Sender<()>,
) {
    let notify = |kind: u16, message: &[u8]| {
        // Messages about chains, rules, sets and elements also have their table in this attribute.
        let table = find_attribute(message, TABLE_NAME).unwrap_or_default();
        if kind == DELETE_TABLE && table.starts_with(name.as_bytes()) {
            deletions.send_replace(());
        } else if FIREWALL_TABLES.contains(&table) {
            firewall_changes.send_replace(());
        }
    };

    while let Ok(mut ready) = socket.readable().await {
        let received: Result<io::Result<()>, _> = ready.try_io(|socket| socket.get_ref().receive_arrived(notify));
        // The flush of a large ruleset overflows the socket's buffer, so anything may have happened.
        if let Ok(Err(_)) = received {
            deletions.send_replace(());
            firewall_changes.send_replace(());
        }
    }
}
