//! Exchanges with a server.

use std::time::Duration;

use http::header::{CONTENT_LENGTH, HOST};
use http::{Method, StatusCode};
use http_body::{Body, Frame};
use http_body_util::channel::Channel;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::ChannelSlot;
use crate::message::Message;

type Client = JoinHandle<Result<Response<IncomingBody<TestBody>>, ExchangeError>>;

fn full(size: usize) -> TestBody {
    Full::new((0..=250).cycle().take(size).collect()).boxed_unsync()
}

async fn content(body: impl Body<Error: std::fmt::Debug>) -> Bytes {
    body.collect().await.unwrap().to_bytes()
}

fn post(body: TestBody) -> Request<TestBody> {
    Request::post("/a?b").header(HOST, "shop:81").body(body).unwrap()
}

impl Pair {
    async fn request(&mut self, request: Request<TestBody>) -> (Client, Exchange<TestBody>) {
        let client = tokio::spawn(self.proxy.begin().unwrap().request(request));
        (client, self.accepted.recv().await.unwrap())
    }
}

#[tokio::test]
async fn bodies_of_any_size_arrive_with_their_length_and_leave_no_state() {
    let mut pair = Pair::new();
    for size in [0, 1, 16 << 10, (16 << 10) + 1, 64 << 10, (64 << 10) + 1, 1 << 20] {
        let (client, mut server) = pair.request(post(full(size))).await;
        let request = server.receive_request().await.unwrap();
        assert_eq!((request.uri().to_string(), &request.headers()[HOST]), ("/a?b".into(), &"shop:81".parse().unwrap()));
        assert_eq!(request.body().size_hint().exact(), Some(size as u64));
        assert_eq!(content(request).await, content(full(size)).await);

        server.respond(&Method::POST, Response::new(full(size))).await.unwrap();
        let response = client.await.unwrap().unwrap();
        assert_eq!(response.headers()[CONTENT_LENGTH], size.to_string());
        assert_eq!(content(response).await, content(full(size)).await);
    }
    let state = pair.proxy.begin().unwrap().shared.clone();
    let state = state.state.lock();
    assert_eq!((state.exchanges.len(), state.incoming.len(), state.outgoing.len()), (0, 0, 0));
}

#[tokio::test]
async fn a_small_body_needs_no_further_frame() {
    let mut pair = Pair::new();
    let (client, mut server) = pair.request(post(full(100))).await;
    let request = server.receive_request().await.unwrap();
    server.respond(&Method::POST, Response::new(full(200))).await.unwrap();
    let response = client.await.unwrap().unwrap();

    pair.serving.abort();
    assert_eq!(content(request).now_or_never().unwrap().len(), 100);
    assert_eq!(content(response).now_or_never().unwrap().len(), 200);
}

#[tokio::test]
async fn a_body_with_another_length_than_declared_fails() {
    let mut pair = Pair::new();
    for (declared, size) in [(5, 4), (5, 6), (1, 0), (200_000, 199_999), (200_000, 200_001)] {
        let (client, mut server) = pair.request(post(full(0))).await;
        server.receive_request().await.unwrap();
        let response = Response::builder().header(CONTENT_LENGTH, declared).body(full(size)).unwrap();
        server.respond(&Method::POST, response).await.unwrap();
        let error = async { client.await.unwrap()?.collect().await }.await.unwrap_err();
        assert_eq!(error, ExchangeError::WrongLength, "{size} bytes");
    }
}

#[tokio::test]
async fn an_upload_outlasts_its_response_and_a_retired_channel() {
    let mut pair = Pair::new();
    let (mut sender, upload) = Channel::<Bytes>::new(1);
    let (client, mut server) = pair.request(post(upload.boxed_unsync())).await;
    let request = server.receive_request().await.unwrap();
    let accepted = Response::builder().status(StatusCode::ACCEPTED).body(full(0)).unwrap();
    server.respond(&Method::POST, accepted).await.unwrap();
    drop((server, client.await.unwrap().unwrap(), pair.proxy));

    sender.send(Frame::data(Bytes::from("late"))).await.unwrap();
    drop(sender);
    assert_eq!(content(request).await, "late");
    pair.serving.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_server_learns_that_its_client_has_given_up() {
    let mut pair = Pair::new();
    let (client, mut server) = pair.request(post(full(0))).await;
    server.receive_request().await.unwrap();
    client.abort();
    server.cancelled().await;
}

#[tokio::test]
async fn unknown_frames_and_optional_extensions_are_skipped() {
    let mut payload = Vec::new();
    response().encode(Location::Nowhere, &mut payload).unwrap();
    let with_extension = |tag| [&payload[..], &[tag, 0, 0, 0, 1, 7]].concat();
    assert!(Message::decode(Kind::Response, &with_extension(129).into()).is_err());

    let (connection, _running, mut peer) = proxy();
    let client = tokio::spawn(connection.begin().unwrap().request(post(full(0))));
    let mut unknown = encoded(Kind::Data, b"later");
    unknown[4] = 200;
    peer.write_all(&[unknown, encoded(Kind::Response, &with_extension(127))].concat()).await.unwrap();
    assert_eq!(content(client.await.unwrap().unwrap()).await, "");
}

#[test]
fn an_offer_counts_only_on_the_connection_that_it_names() {
    for (local_port, is_taken) in [(40_000, true), (40_001, false)] {
        let mut headers = HeaderMap::new();
        handshake::offer(&mut headers, 40_000);
        assert_eq!(handshake::take_offer(&mut headers, || Some(local_port)), is_taken);
        assert!(headers.is_empty());
    }
}

#[tokio::test]
async fn a_silent_server_gets_no_further_requests_and_another_protocol_none() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connect = || TcpStream::connect(listener.local_addr().unwrap());
    let slot = std::sync::Arc::new(ChannelSlot::<TestBody>::default());

    let opening = tokio::spawn(slot.open(connect()).unwrap());
    listener.accept().await.unwrap().0.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
    assert!(opening.await.unwrap().is_err());
    assert!(slot.begin().is_none() && slot.open(connect()).is_none());

    let slot = std::sync::Arc::new(ChannelSlot::<TestBody>::default());
    tokio::spawn(slot.open(connect()).unwrap());
    let mut silent = listener.accept().await.unwrap().0;
    handshake::accept_client(&mut silent).await.unwrap();
    let mut requests = 0;
    loop {
        match slot.begin() {
            Some(exchange) => requests += usize::from(!tokio::spawn(exchange.request(post(full(0)))).is_finished()),
            None if requests > 0 => break,
            None => {}
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(requests < 100, "the channel took {requests} requests");
}

#[tokio::test]
async fn a_driver_that_is_interrupted_again_and_again_loses_nothing() {
    let (proxy, _running, mut stream) = proxy();
    let (_connection, mut driver) = Connection::<TestBody>::of_server();
    tokio::spawn(async move {
        let echo = |mut exchange: Exchange<TestBody>| {
            tokio::spawn(async move {
                let body = content(exchange.receive_request().await.unwrap()).await;
                exchange.respond(&Method::POST, Response::new(Full::new(body).boxed_unsync())).await.unwrap();
            });
        };
        while driver.run(&mut stream, echo).now_or_never().is_none() {
            tokio::task::yield_now().await;
        }
    });

    let echoed = async |size| content(proxy.begin().unwrap().request(post(full(size))).await.unwrap()).await;
    let sizes = [1, 20_000, 300_000];
    for (body, size) in futures::future::join_all(sizes.map(&echoed)).await.into_iter().zip(sizes) {
        assert!(body == content(full(size)).await, "{size} bytes");
    }
}
