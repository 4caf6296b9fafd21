//! Finding the programs that listen on ports. Each test has its own network namespace. Needs root.

use std::net::{TcpListener, TcpStream, UdpSocket};

use network::contract::Protocol;
use network::listeners::{has_listener, port_owner};

use crate::common::{on_node, run};

fn with_loopback(test: fn()) {
    on_node(false, move |_| async move {
        run("ip link set lo up");
        test();
    });
}

#[test]
fn the_owner_of_a_port_is_found() {
    with_loopback(|| {
        let _server = TcpListener::bind("127.0.0.1:80").unwrap();

        let owner = port_owner(80).unwrap();
        assert!(owner.contains(&std::process::id().to_string()), "{owner}");
        assert_eq!(port_owner(81), None);
    });
}

#[test]
fn servers_listen_and_clients_do_not() {
    with_loopback(|| {
        let [web, dns] = ["127.0.0.1:80", "127.0.0.1:53"].map(|address| address.parse().unwrap());
        let _servers = (TcpListener::bind(web).unwrap(), UdpSocket::bind(dns).unwrap());
        let (browser, resolver) = (TcpStream::connect(web).unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
        resolver.connect(dns).unwrap();

        let addresses = [web, dns, browser.local_addr().unwrap(), resolver.local_addr().unwrap()];
        assert_eq!(addresses.map(|address| has_listener(Protocol::Tcp, address)), [true, false, false, false]);
        assert_eq!(addresses.map(|address| has_listener(Protocol::Udp, address)), [false, true, false, false]);
    });
}

#[test]
fn an_address_has_a_listener_exactly_if_the_kernel_refuses_another_server() {
    with_loopback(|| {
        let addresses = ["127.0.0.1", "127.0.0.53", "0.0.0.0", "[::1]", "[::]"];
        let pairs = addresses.into_iter().flat_map(|first| addresses.map(|second| [first, second]));

        for (port, pair) in (1000..).zip(pairs) {
            let [first, second] = pair.map(|address| format!("{address}:{port}").parse().unwrap());
            let _servers = (TcpListener::bind(first).unwrap(), UdpSocket::bind(first).unwrap());

            let found = [Protocol::Tcp, Protocol::Udp].map(|protocol| has_listener(protocol, second));
            let refused = [TcpListener::bind(second).is_err(), UdpSocket::bind(second).is_err()];
            assert_eq!(found, refused, "{second} beside {first}");
        }
    });
}
