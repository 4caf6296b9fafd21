//! Both ends of a connection, and peers that break the rules.

mod servers;

use std::convert::Infallible;
use std::net::SocketAddr;

use bytes::Bytes;
use futures::FutureExt;
use http::{HeaderMap, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::frame::{self, Kind, MessageId, PAYLOAD_MAX, ProtocolError};
use crate::handshake::{self, Audience, HandshakeError, ProxyKey};
use crate::message::Location;
use crate::state::WINDOW;
use crate::{Connection, ConnectionError, Content, Exchange, ExchangeError, Head, IncomingBody, Probe, Received};

type TestBody = UnsyncBoxBody<Bytes, Infallible>;
type Running = JoinHandle<Result<(), ConnectionError>>;

fn request() -> Head {
    Head::Request(Request::post("https://shop.example/a?b").body(()).unwrap().into_parts().0)
}

fn response() -> Head {
    Head::Response(Response::new(()).into_parts().0)
}

fn bytes(size: usize) -> Content<TestBody> {
    Content::Offered(Full::new(Bytes::from(vec![7; size])).boxed_unsync())
}

fn endless() -> Content<TestBody> {
    let parts = futures::stream::repeat_with(|| Ok(http_body::Frame::data(Bytes::from_static(&[7; 1000]))));
    Content::Offered(StreamBody::new(parts).boxed_unsync())
}

/// Returns a proxy's connection, and the stream of its peer.
fn proxy() -> (Connection<TestBody>, Running, DuplexStream) {
    let (near, far) = duplex(4096);
    let (connection, mut driver) = Connection::to_filter();
    (connection, tokio::spawn(async move { driver.run(near, drop).await }), far)
}

struct Pair {
    proxy: Connection<TestBody>,
    worker: Connection<TestBody>,
    accepted: mpsc::UnboundedReceiver<Exchange<TestBody>>,
    serving: Running,
}

impl Pair {
    fn new() -> Self {
        let (proxy, _, stream) = proxy();
        let ((worker, mut driver), (sender, accepted)) = (Connection::of_filter(), mpsc::unbounded_channel());
        let serving =
            tokio::spawn(async move { driver.run(stream, move |exchange| drop(sender.send(exchange))).await });
        Self { proxy, worker, accepted, serving }
    }

    /// Returns both sides of a new exchange, and its request's body as the worker sees it.
    async fn begin(
        &mut self,
        body: Content<TestBody>,
    ) -> (Exchange<TestBody>, Exchange<TestBody>, IncomingBody<TestBody>) {
        let mut near = self.proxy.begin().unwrap();
        near.send(&request(), body).await.unwrap();
        let mut far = self.accepted.recv().await.unwrap();
        let (_, Received::Offered(body)) = far.receive().await.unwrap() else { panic!("no body") };
        (near, far, body)
    }
}

fn encoded(kind: Kind, payload: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    let fill = |output: &mut Vec<u8>| {
        output.extend_from_slice(payload);
        Ok(())
    };
    frame::write(&mut output, kind, MessageId { exchange: 1, number: 0 }, fill).unwrap();
    output
}

async fn violation(running: Running) -> ProtocolError {
    let Err(ConnectionError::Protocol(error)) = running.await.unwrap() else { panic!("no violation") };
    error
}

#[tokio::test]
async fn a_stalled_body_blocks_no_other_and_trailers_arrive() {
    let mut pair = Pair::new();
    let (_near, _far, mut stalled) = pair.begin(endless()).await;
    stalled.frame().await.unwrap().unwrap();

    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
    let body = Full::new(Bytes::from(vec![7; 1 << 20])).with_trailers(std::future::ready(Some(Ok(trailers.clone()))));
    let (_near, _far, body) = pair.begin(Content::Offered(body.boxed_unsync())).await;
    let body = body.collect().await.unwrap();
    assert_eq!(body.trailers(), Some(&trailers));
    assert_eq!(body.to_bytes().len(), 1 << 20);

    let waiting = stalled.frame().await.unwrap().unwrap().into_data().unwrap();
    assert!(waiting.len() <= WINDOW as usize);
}

#[tokio::test]
async fn only_an_unread_body_of_the_same_exchange_is_returned() {
    let mut pair = Pair::new();
    let (mut near, mut far, body) = pair.begin(bytes(5)).await;
    let (_other_near, other_far, mut other) = pair.begin(bytes(6)).await;
    assert!(matches!(far.probe(&mut other), Probe::Other(_)));
    assert!(matches!(other_far.probe(&mut other), Probe::Other(_)), "the first probe has begun to read it");

    let Probe::Unread(number) = far.probe(&mut body.boxed_unsync()) else { panic!("not recognised") };
    far.send(&response(), Content::Returned(number)).await.unwrap();
    let (_, Received::Returned(body)) = near.receive().await.unwrap() else { panic!("not returned") };
    assert_eq!(body.collect().await.unwrap().to_bytes().len(), 5);
}

#[tokio::test]
async fn the_end_of_an_exchange_fails_its_bodies_and_leaves_no_state() {
    let mut pair = Pair::new();
    let (near, mut far, body) = pair.begin(endless()).await;
    far.send(&request(), endless()).await.unwrap();
    drop(near);
    assert_eq!(far.receive().await.unwrap_err(), ExchangeError::Cancelled);
    assert_eq!(body.collect().await.unwrap_err(), ExchangeError::Aborted);

    // This one ends without a frame, so the worker learns it only when it reads.
    let (mut near, mut answered, body) = pair.begin(bytes(5)).await;
    answered.send(&response(), Content::Empty).await.unwrap();
    near.receive().await.unwrap();
    let ends = [std::sync::Arc::clone(&near.shared), std::sync::Arc::clone(&far.shared)];
    drop((near, far, answered));
    assert_eq!(body.collect().await.unwrap_err(), ExchangeError::Aborted);

    for state in ends.iter().map(|end| end.state.lock()) {
        assert_eq!((state.exchanges.len(), state.incoming.len(), state.outgoing.len()), (0, 0, 0));
    }
}

#[tokio::test]
async fn a_stopping_worker_serves_exchanges_that_are_on_their_way() {
    let mut pair = Pair::new();
    pair.worker.retire();
    let (mut near, mut far, _body) = pair.begin(bytes(1)).await;
    far.send(&response(), Content::Empty).await.unwrap();
    near.receive().await.unwrap();

    assert!(pair.proxy.begin().is_none());
    drop(near);
    pair.serving.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_unread_body_outlasts_its_connection() {
    let (connection, _, peer) = proxy();
    let mut exchange = connection.begin().unwrap();
    exchange.send(&request(), bytes(5)).await.unwrap();
    drop(peer);
    assert_eq!(exchange.receive().await.unwrap_err(), ExchangeError::Closed);
    assert!(exchange.take_back(0).is_some() && !connection.is_usable());
}

#[tokio::test]
async fn data_without_credit_and_oversized_frames_end_the_connection() {
    let mut offer = Vec::new();
    response().encode(Location::Sender, &mut offer).unwrap();
    let mut oversized = encoded(Kind::Data, &[]);
    oversized[..4].copy_from_slice(&u32::try_from(PAYLOAD_MAX + 1).unwrap().to_be_bytes());

    for (frame, error) in [
        (encoded(Kind::Data, b"unasked"), ProtocolError::Overrun),
        (encoded(Kind::Credit, &(WINDOW + 1).to_be_bytes()), ProtocolError::Overrun),
        (oversized, ProtocolError::TooLarge),
    ] {
        let (connection, running, mut peer) = proxy();
        let mut exchange = connection.begin().unwrap();
        exchange.send(&request(), bytes(1)).await.unwrap();
        peer.write_all(&encoded(Kind::Response, &offer)).await.unwrap();
        let _message = exchange.receive().await.unwrap();
        peer.write_all(&frame).await.unwrap();
        assert_eq!(violation(running).await, error);
    }
}

#[tokio::test]
async fn a_peer_that_does_not_read_cannot_fill_the_memory() {
    let (connection, running, mut peer) = proxy();
    let mut exchanges = Vec::new();
    let head = request();
    // Messages wait.
    while let Some(sent) = exchanges.push_mut(connection.begin().unwrap()).send(&head, Content::Empty).now_or_never() {
        sent.unwrap();
    }

    // Each of these frames asks for an answer, which cannot wait.
    let frames = encoded(Kind::Credit, &[0; 4]).repeat(1000);
    while peer.write_all(&frames).await.is_ok() {}
    assert_eq!(violation(running).await, ProtocolError::Overrun);
}

#[tokio::test]
async fn a_head_that_is_too_large_fails_alone() {
    let mut pair = Pair::new();
    let with_header =
        |size| Head::Request(Request::get("http://a/").header("x", vec![b'a'; size]).body(()).unwrap().into_parts().0);
    let mut near = pair.proxy.begin().unwrap();
    assert_eq!(near.send(&with_header(PAYLOAD_MAX), Content::Empty).await, Err(ProtocolError::TooLarge.into()));

    near.send(&with_header(128 << 10), Content::Empty).await.unwrap();
    let (head, _) = pair.accepted.recv().await.unwrap().receive().await.unwrap();
    assert!(matches!(head, Head::Request(head) if head.headers["x"].len() == 128 << 10));
}

#[tokio::test]
async fn a_signature_holds_for_one_key_namespace_and_address() {
    let (key, other_key) = (ProxyKey::from_seed(&[1; 32]).unwrap(), ProxyKey::from_seed(&[2; 32]).unwrap());
    let public_key = key.public_key().try_into().unwrap();
    let at = |namespace, address: &str| Audience { namespace, address: address.parse::<SocketAddr>().unwrap() };
    let own = at("shop", "[::ffff:192.0.2.1]:80");

    for (key, audience, expected) in [
        (Some(&key), at("shop", "192.0.2.1:80"), Ok(())),
        (None, own, Err(HandshakeError::Unsigned)),
        (Some(&other_key), own, Err(HandshakeError::WrongSignature)),
        (Some(&key), at("other", "192.0.2.1:80"), Err(HandshakeError::WrongSignature)),
        (Some(&key), at("shop", "192.0.2.2:80"), Err(HandshakeError::WrongSignature)),
        (Some(&key), at("shop", "192.0.2.1:81"), Err(HandshakeError::WrongSignature)),
    ] {
        let (mut near, mut far) = duplex(4096);
        let (connected, accepted) = tokio::join!(
            handshake::connect(&mut near, key, audience),
            handshake::accept(&mut far, Some((public_key, own)))
        );
        assert_eq!(format!("{connected:?}"), format!("{expected:?}"));
        assert_eq!(accepted.is_ok(), expected.is_ok());
    }
}
