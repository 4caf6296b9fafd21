//! The network of several nodes on one machine. The first is in the network of the machine; each further one has a network
//! namespace, which a bridge connects with the others. So no two of them share interfaces, rules or ports.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use futures::future::LocalBoxFuture;
use netlink_packet_route::link::{InfoData, InfoVeth};
use nix::sched::{CloneFlags, setns};
use rtnetlink::{Handle, LinkBridge, LinkMessageBuilder, LinkUnspec, LinkVeth};

use super::config::NetworkConfig;
use super::error::NetworkError;
use super::{links, netns, nft};

/// Network of the nodes of a machine.
#[derive(Debug)]
pub struct NodeBridge {
    config: NetworkConfig,
    handle: Handle,
    /// Range of the nodes' addresses. The machine has the first one.
    range: (Ipv4Addr, u8),
    link: u32,
}

impl NodeBridge {
    /// Creates the bridge, in the network namespace of the calling thread. `config` is that of the first node, which has to
    /// run before the others reach other networks.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn create(config: NetworkConfig, range: (Ipv4Addr, u8)) -> LocalBoxFuture<'static, Result<Self, NetworkError>> {
        Box::pin(async move {
            let (handle, name) = (links::connect()?, name(&config));
            let attempt = format!("create bridge {name}");
            handle
                .link()
                .add(LinkBridge::new(&name).up().build())
                .execute()
                .await
                .map_err(NetworkError::netlink(&attempt))?;
            let missing = || NetworkError::netlink(attempt)(rtnetlink::Error::RequestFailed);
            let link = links::index(&handle, &name).await?.ok_or_else(missing)?;
            let (base, length) = range;
            links::add_address(&handle, link, address(base, 1).into(), length).await?;
            masquerade(&config, range).await?;
            Ok(Self { config, handle, range, link })
        })
    }

    /// The address of a node; the first one has number 1.
    #[must_use]
    pub fn address(&self, number: u8) -> Ipv4Addr {
        address(self.range.0, number)
    }

    /// Creates the network namespace of a further node, and returns its path.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn add_node(&self, number: u8) -> LocalBoxFuture<'_, Result<PathBuf, NetworkError>> {
        Box::pin(async move {
            let dir = dir(&self.config);
            fs::create_dir_all(&dir).map_err(NetworkError::io(format!("create {}", dir.display())))?;
            let path = dir.join(number.to_string());
            netns::make(&path).await?;
            let namespace = fs::File::open(&path).map_err(NetworkError::io(format!("open {}", path.display())))?;
            let peer = LinkMessageBuilder::<LinkUnspec>::new()
                .name("eth0".to_owned())
                .setns_by_fd(namespace.as_raw_fd())
                .build();
            let name = format!("{}-node{number}", self.config.name);
            let message = LinkMessageBuilder::<LinkVeth>::new(&name, "eth0")
                .up()
                .controller(self.link)
                .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))
                .build();
            self.handle
                .link()
                .add(message)
                .execute()
                .await
                .map_err(NetworkError::netlink(format!("create link {name}")))?;
            links::connect_node(&path, (self.address(number), self.range.1), self.address(1)).await?;
            Ok(path)
        })
    }
}

/// Loads the rule again that gives the nodes the machine's address towards other networks, if there are several nodes.
///
/// # Errors
/// When `nft` is missing or fails.
pub async fn restore_masquerade(config: &NetworkConfig, range: (Ipv4Addr, u8)) -> Result<(), NetworkError> {
    if dir(config).exists() { masquerade(config, range).await } else { Ok(()) }
}

async fn masquerade(config: &NetworkConfig, (base, length): (Ipv4Addr, u8)) -> Result<(), NetworkError> {
    let name = name(config);
    let rules = format!(
        "add table ip {name}\n\
         add chain ip {name} postrouting {{ type nat hook postrouting priority 100; }}\n\
         flush chain ip {name} postrouting\n\
         add rule ip {name} postrouting ip saddr {base}/{length} oifname != \"{}*\" masquerade\n",
        config.name
    );
    nft::load(&name, &rules).await
}

/// Moves the calling thread into the network namespace of a node. Threads that it starts afterwards are there too.
///
/// # Errors
/// When the kernel refuses.
pub fn enter(namespace: &Path) -> io::Result<()> {
    Ok(setns(fs::File::open(namespace)?, CloneFlags::CLONE_NEWNET)?)
}

/// Brings up the loopback interface of the calling thread's namespace, and gives it the address of a node. The node then has
/// its address even while the machine has no network.
///
/// # Errors
/// When the kernel refuses.
pub async fn configure_loopback(address: Ipv4Addr) -> Result<(), NetworkError> {
    links::add_node_addresses(&links::connect()?, &[address.into()]).await
}

/// Removes the bridge and the namespaces, if there are any.
pub(crate) async fn remove(config: &NetworkConfig, handle: &Handle) -> Result<(), NetworkError> {
    let (name, dir) = (name(config), dir(config));
    let entries = match fs::read_dir(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return links::delete(handle, &name).await,
        entries => entries.map_err(NetworkError::io(format!("list {}", dir.display())))?,
    };
    for entry in entries.flatten() {
        let number = entry.file_name();
        links::delete(handle, &format!("{}-node{}", config.name, number.display())).await?;
        netns::unpin(&entry.path())?;
    }
    fs::remove_dir(&dir).map_err(NetworkError::io(format!("remove {}", dir.display())))?;
    links::delete(handle, &name).await?;
    nft::load(&name, &format!("add table ip {name}\ndelete table ip {name}\n")).await
}

fn address(base: Ipv4Addr, number: u8) -> Ipv4Addr {
    Ipv4Addr::from_bits(base.to_bits() | u32::from(number))
}

/// Name of the bridge, and of the table that gives the nodes the machine's address towards other networks.
fn name(config: &NetworkConfig) -> String {
    format!("{}-nodes", config.name)
}

/// Directory of the pinned namespaces.
fn dir(config: &NetworkConfig) -> PathBuf {
    config.run.join("nodes")
}
