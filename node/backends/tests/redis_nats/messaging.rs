//! Message brokers.

use std::sync::Arc;
use std::time::Duration;

use backends::Error;
use backends::messaging::{Broker, MAX_BODY, Message, Subscription};
use futures::StreamExt;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::server::{Kind, LIMIT, Server};
use crate::{eventually, open};

fn broker(server: &Server) -> Arc<dyn Broker> {
    open(&server.config()).broker("default").unwrap()
}

fn message(subject: &str, body: &str) -> Message {
    Message { subject: subject.to_owned(), body: body.into(), reply_to: None }
}

async fn subscribe(broker: &dyn Broker, pattern: &str) -> Subscription {
    eventually(async || broker.subscribe(&[pattern.to_owned()], "group", CancellationToken::new()).await).await
}

async fn next(subscription: &mut Subscription) -> backends::Result<Message> {
    timeout(LIMIT, subscription.next()).await.unwrap().unwrap()
}

#[tokio::test]
async fn subscribers_get_matching_messages_and_can_reply() {
    for kind in [Kind::Redis, Kind::Nats] {
        let server = Server::start(kind, &[]);
        let broker = broker(&server);
        let mut orders = subscribe(&*broker, "orders.*").await;

        broker.publish(message("orders.eu.new", "too long")).await.unwrap();
        broker.publish(message("orders.eu", "first")).await.unwrap();
        assert_eq!(next(&mut orders).await.unwrap(), message("orders.eu", "first"));

        let respond = async {
            let request = next(&mut orders).await.unwrap();
            assert_eq!(request.body, b"question");
            broker.publish(message(&request.reply_to.unwrap(), "answer")).await.unwrap();
        };
        let (reply, ()) = tokio::join!(broker.request("orders.us".to_owned(), b"question".to_vec(), LIMIT), respond);
        assert_eq!(reply.unwrap().body, b"answer");

        let request =
            async |subject: &str, body, limit| broker.request(subject.to_owned(), body, limit).await.unwrap_err();
        assert!(matches!(request("orders.us", Vec::new(), Duration::from_millis(10)).await, Error::Timeout(_)));
        assert!(matches!(request("orders.us", vec![0; MAX_BODY + 1], LIMIT).await, Error::InvalidArgument(_)));
        assert!(request("other", Vec::new(), LIMIT).await.to_string().contains("nobody is subscribed"));
    }
}

#[tokio::test]
async fn a_queue_group_gets_a_message_once_in_nats_and_everywhere_in_redis() {
    for (kind, expected) in [(Kind::Nats, 1), (Kind::Redis, 2)] {
        let server = Server::start(kind, &[]);
        let broker = broker(&server);
        let mut members = [subscribe(&*broker, "jobs").await, subscribe(&*broker, "jobs").await];
        broker.publish(message("jobs", "job")).await.unwrap();

        // Each member has its messages in order, so one that has seen an end marker has seen the job if it got it.
        let mut received = 0;
        for member in &mut members {
            for _ in 0..64 {
                broker.publish(message("jobs", "end")).await.unwrap();
            }
            received += usize::from(next(member).await.unwrap().body == b"job");
        }
        assert_eq!(received, expected);
    }
}

#[tokio::test]
async fn a_subscription_ends_when_it_is_stopped_and_fails_with_its_server() {
    for kind in [Kind::Redis, Kind::Nats] {
        let mut server = Server::start(kind, &[]);
        let broker = broker(&server);
        let stop = CancellationToken::new();
        let mut stopped = broker.subscribe(&["a".to_owned()], "group", stop.clone()).await.unwrap();
        stop.cancel();
        assert!(timeout(LIMIT, stopped.next()).await.unwrap().is_none());

        let mut lost = subscribe(&*broker, "a").await;
        server.kill();
        assert!(matches!(next(&mut lost).await, Err(Error::Unavailable { .. })));

        server.restart();
        let mut renewed = subscribe(&*broker, "a").await;
        eventually(async || broker.publish(message("a", "back")).await).await;
        assert_eq!(next(&mut renewed).await.unwrap().body, b"back");
    }
}

#[tokio::test]
async fn a_subscription_notices_a_frozen_server() {
    let check = async |kind| {
        let server = Server::start(kind, &[]);
        let mut subscription = subscribe(&*broker(&server), "a").await;
        server.freeze();
        next(&mut subscription).await.unwrap_err();
    };
    tokio::join!(check(Kind::Redis), check(Kind::Nats));
}

#[tokio::test]
async fn a_subscription_that_nats_refuses_fails() {
    let config = tempfile::NamedTempFile::new().unwrap();
    let user = r#"{ user: a, password: b, permissions: { subscribe: { deny: "Secret" } } }"#;
    std::fs::write(&config, format!("authorization {{ users = [{user}] }}")).unwrap();
    let server = Server::start(Kind::Nats, &["--config", config.path().to_str().unwrap()]);
    let broker = open(&server.config_with_url(&server.url().replace("//", "//a:b@"))).broker("default").unwrap();

    let error = next(&mut subscribe(&*broker, "Secret").await).await.unwrap_err().to_string();
    assert!(error.contains("permissions violation"), "{error}");
}

#[tokio::test]
async fn the_channel_of_a_redis_trigger_has_no_wildcards() {
    let server = Server::start(Kind::Redis, &[]);
    let client = open("").redis(&server.url()).unwrap();
    let mut subscription = client.subscribe(&["a *".to_owned()], CancellationToken::new()).await.unwrap();

    let broker = broker(&server);
    broker.publish(message("a b", "other")).await.unwrap();
    broker.publish(message("a *", "mine")).await.unwrap();
    assert_eq!(next(&mut subscription).await.unwrap(), message("a *", "mine"));
}
