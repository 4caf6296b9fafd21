//! The probe with which tests find ports for their servers.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use crate::support::unused_port::{probe, unused_port};

#[test]
fn a_probe_that_stays_open_neither_accepts_clients_nor_blocks_the_server() {
    let port = unused_port();
    let address = (Ipv4Addr::LOCALHOST, port);
    let _inherited = probe(port).unwrap();

    assert_eq!(TcpStream::connect(address).unwrap_err().kind(), ErrorKind::ConnectionRefused);

    let _server = TcpListener::bind(address).unwrap();
    assert!(probe(port).is_none(), "the server's port counts as free");
}
