//! Port forwarding, seen from clients.

use futures::SinkExt;
use tokio::io::{AsyncReadExt, duplex};
use tokio_tungstenite::tungstenite::Message;

use super::*;
use crate::spdy::frame::Frame;
use crate::test_client::{Received, SpdyClient, counting_port, headers, websocket_headers};

/// Port that answers a letter with the next one.
async fn next_letter_port(_: u16) -> ConnectResult {
    let (near, mut far) = duplex(100);
    tokio::spawn(async move {
        let letter = far.read_u8().await.unwrap();
        far.write_all(&[letter + 1]).await.unwrap();
    });
    Ok(Box::new(near))
}

/// Opens the two streams of a connection.
async fn open(client: &mut SpdyClient, port: &str, request: &str) -> (u32, u32) {
    let error = client.open(&[("streamtype", "error"), ("port", port), ("requestid", request)]).await;
    let data = client.open(&[("streamtype", "data"), ("port", port), ("requestid", request)]).await;
    (error, data)
}

#[tokio::test]
async fn forwarded_connections_share_a_client_connection_and_end_separately() {
    let negotiated =
        Negotiated::for_port_forward(&headers("upgrade: SPDY/3.1\nx-stream-protocol-version: portforward.k8s.io"));
    let (near, far) = duplex(1 << 10);
    let client_side = async {
        let mut client = SpdyClient::new(far);
        let (error, data) = open(&mut client, "80", "0").await;
        let (refused, refused_data) = open(&mut client, "1", "1").await;
        assert_eq!(client.next().await, Received::Data(refused, "connection refused".to_owned()));
        assert_eq!([client.next().await, client.next().await], [Received::End(refused_data), Received::End(refused)]);
        let (_, other) = open(&mut client, "81", "2").await;
        // More than a SPDY window, which the port does not read at once.
        client.send_data(data, &[0; 100_000], false).await;
        client.send_data(other, b"x", true).await;
        assert_eq!(client.next().await, Received::Data(other, "81: 1".to_owned()));
        assert_eq!([client.next().await, client.next().await], [Received::End(other), Received::End(other - 2)]);
        client.send_data(data, b"", true).await;
        assert_eq!(client.next().await, Received::Data(data, "80: 100000".to_owned()));
        assert_eq!([client.next().await, client.next().await], [Received::End(data), Received::End(error)]);

        let (error, data) = open(&mut client, "80", "3").await;
        client.send(&Frame::RstStream { stream: data, reason: 5 }).await;
        assert_eq!([client.next().await, client.next().await], [Received::End(data), Received::End(error)]);
        let stream = error + 4;
        client.send(&Frame::SynStream { stream, last: false, headers: spdy::headers::Headers::default() }).await;
        assert_eq!(client.next().await, Received::Frame(Frame::RstStream { stream, reason: 3 }));
    };
    let negotiated = negotiated.unwrap();
    let (served, ()) = tokio::join!(serve_port_forward(near, &negotiated, &[], counting_port), client_side);
    served.unwrap();
}

/// Port that sends more than the client's connection buffers once it has received a byte.
async fn flooding_port(_: u16) -> ConnectResult {
    let (near, mut far) = duplex(100);
    tokio::spawn(async move {
        far.read_u8().await.unwrap();
        far.write_all(&[b'x'; 1 << 20]).await.unwrap();
    });
    Ok(Box::new(near))
}

#[tokio::test]
async fn a_connection_opens_while_others_wait_for_a_slow_client() {
    let negotiated =
        Negotiated::for_port_forward(&headers("upgrade: SPDY/3.1\nx-stream-protocol-version: portforward.k8s.io"));
    let (near, far) = duplex(1 << 10);
    let client_side = async {
        let mut client = SpdyClient::new(far);
        let mut data_streams = Vec::new();
        for request in 0..2 * crate::stream::UNSENT_MAX {
            data_streams.push(open(&mut client, "80", &request.to_string()).await.1);
        }
        for data in &data_streams {
            client.send_data(*data, b"x", false).await;
        }
        // Lets all other tasks run until they wait for the client.
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
        let headers =
            [("streamtype", "error"), ("port", "80")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let stream = data_streams.last().unwrap() + 2;
        client.send(&Frame::SynStream { stream, last: false, headers: spdy::headers::Headers(headers.into()) }).await;
        loop {
            if let Received::Frame(Frame::SynReply { stream: accepted, .. }) = client.next().await
                && accepted == stream
            {
                break;
            }
        }
    };
    let negotiated = negotiated.unwrap();
    let both = async {
        tokio::select! {
            result = serve_port_forward(near, &negotiated, &[], flooding_port) => result.unwrap(),
            () = client_side => {}
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(20), both).await.expect("the stream is never accepted");
}

#[tokio::test]
async fn channels_forward_the_ports_of_the_request() {
    let negotiated = Negotiated::for_port_forward(&websocket_headers("v4.channel.k8s.io")).unwrap();
    assert!(negotiated.requires_ports_in_request());
    let (near, far) = duplex(1 << 10);
    let client_side = async {
        let mut client = crate::test_client::websocket(far).await;
        let mut received = Vec::new();
        client.send(Message::binary(vec![0, b'a'])).await.unwrap();
        client.send(Message::binary(vec![2, b'x'])).await.unwrap();
        while let Some(message) = client.next().await {
            match message.unwrap() {
                Message::Binary(message) => received.push(message.to_vec()),
                other => assert!(other.is_close(), "{other:?}"),
            }
        }
        received.sort();
        received
    };
    let (served, received) =
        tokio::join!(serve_port_forward(near, &negotiated, &[80, 8080], next_letter_port), client_side);
    served.unwrap();
    let ports = [vec![0, 80, 0], vec![0, b'b'], vec![1, 80, 0], vec![2, b'y'], vec![2, 144, 31], vec![3, 144, 31]];
    assert_eq!(received, ports);
}
