//! Clients of the cluster's DNS. None of them repeats a query.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, UdpSocket};

use anyhow::ensure;

use super::traffic::{PATIENCE, Traffic, connect};

/// The head of a query with one question (RFC 1035, section 4.1.1).
const HEADER: [u8; 12] = [0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
/// Maximum size of a response over UDP without EDNS.
const DATAGRAM_MAX: usize = 512;

/// A query for the address of a Service in the namespace `default`.
#[derive(Clone, Debug)]
pub(crate) struct Lookup {
    /// The address of the Service `kube-dns`.
    pub(crate) server: Ipv4Addr,
    pub(crate) service: String,
    pub(crate) expected: Ipv4Addr,
}

impl Lookup {
    /// Starts a client for UDP and one for TCP.
    pub(crate) fn send(&self, traffic: &mut Traffic) {
        let (udp, tcp) = (self.clone(), self.clone());
        traffic.add("DNS over UDP", move || udp.receive(&udp.send_datagram()?));
        traffic.add("DNS over TCP", move || tcp.over_tcp());
    }

    /// Sends the query from a new UDP socket.
    pub(crate) fn send_datagram(&self) -> anyhow::Result<UdpSocket> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((self.server, 53))?;
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.send(&self.query()?)?;
        Ok(socket)
    }

    /// Waits for the response to [`Lookup::send_datagram`], and checks it.
    pub(crate) fn receive(&self, socket: &UdpSocket) -> anyhow::Result<()> {
        let mut response = [0; DATAGRAM_MAX];
        let length = socket.recv(&mut response)?;
        self.check(&response[..length])
    }

    pub(crate) fn over_tcp(&self) -> anyhow::Result<()> {
        let (mut stream, query) = (connect(self.server.into(), 53)?, self.query()?);
        stream.write_all(&[&u16::try_from(query.len())?.to_be_bytes()[..], &query].concat())?;

        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut response = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut response)?;
        self.check(&response)
    }

    fn query(&self) -> anyhow::Result<Vec<u8>> {
        let mut query = HEADER.to_vec();
        for label in [self.service.as_str(), "default", "svc", "cluster", "local", ""] {
            query.push(label.len().try_into()?);
            query.extend(label.bytes());
        }
        // The type A and the class IN.
        query.extend([0, 1, 0, 1]);
        Ok(query)
    }

    fn check(&self, response: &[u8]) -> anyhow::Result<()> {
        let is_right = response.starts_with(&HEADER[..2]) && response.ends_with(&self.expected.octets());
        ensure!(is_right, "the response does not end with {}: {response:?}", self.expected);
        Ok(())
    }
}
