//! Finds the programs that listen at TCP ports of this machine, as the kernel lists them.
//!
//! Binding a port shows less: it also fails while a client happens to have the port.

use std::fs;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// State of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// A listening socket.
struct Listener {
    address: SocketAddr,
    inode: String,
}

/// Whether a program listens at a port of this address, or of all. The unspecified address stands for every one.
#[must_use]
pub fn has_listener(address: IpAddr, port: u16) -> bool {
    listeners().into_iter().any(|listener| {
        let other = listener.address.ip();
        listener.address.port() == port && (other == address || other.is_unspecified() || address.is_unspecified())
    })
}

/// Name and id of the process that listens at a TCP port of this machine, if this process may know it.
#[must_use]
pub fn port_owner(port: u16) -> Option<String> {
    let owned = listeners().into_iter().filter(|listener| listener.address.port() == port);
    let sockets: Vec<String> = owned.map(|listener| format!("socket:[{}]", listener.inode)).collect();
    if sockets.is_empty() {
        return None;
    }
    let processes = fs::read_dir("/proc").ok()?.filter_map(Result::ok);
    let mut processes = processes.filter(|process| process.file_name().to_string_lossy().parse::<u32>().is_ok());
    let owner = processes.find(|process| {
        let files = fs::read_dir(process.path().join("fd")).into_iter().flatten().filter_map(Result::ok);
        let mut links = files.filter_map(|file| fs::read_link(file.path()).ok());
        links.any(|link| sockets.iter().any(|socket| link.to_string_lossy() == *socket))
    })?;
    let name = fs::read_to_string(owner.path().join("comm")).unwrap_or_default();
    Some(format!("{} (process {})", name.trim(), owner.file_name().to_string_lossy()))
}

fn listeners() -> Vec<Listener> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(Listener::parse).collect()
}

impl Listener {
    /// Reads a line such as `0: 0100007F:1F90 00000000:0000 0A … 4711 …`; `None` if the socket does not listen.
    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (address, port) = fields.get(1)?.split_once(':')?;
        if *fields.get(3)? != LISTENING {
            return None;
        }
        // Words of four bytes in the order of the processor.
        let word = |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
        let address = if address.len() == 8 {
            IpAddr::from(word(0)?)
        } else {
            let bytes = [word(0)?, word(8)?, word(16)?, word(24)?].concat();
            Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical()
        };
        let address = SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?);
        Some(Self { address, inode: (*fields.get(9)?).to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_owner_of_a_port_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let owner = port_owner(listener.local_addr().unwrap().port()).unwrap();
        assert!(owner.contains(&std::process::id().to_string()), "{owner}");
    }

    #[test]
    fn programs_listen_and_clients_do_not() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = server.local_addr().unwrap().port();
        let client = TcpStream::connect(server.local_addr().unwrap()).unwrap();
        let at = |address: &str, port| has_listener(address.parse().unwrap(), port);
        assert_eq!([at("127.0.0.1", port), at("0.0.0.0", port), at("192.0.2.1", port)], [true, true, false]);
        assert!(!at("127.0.0.1", client.local_addr().unwrap().port()));
    }
}
