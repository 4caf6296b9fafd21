//! Key-value stores.

use std::collections::BTreeSet;
use std::time::Duration;

use backends::Error;
use backends::key_value::{KeyValueStore, PAGE_SIZE, Precondition};
use backends::redis::{RedisAddress, cmd};
use futures::future::join_all;

use crate::server::{Kind, Server};
use crate::{eventually, open};

async fn list(store: &dyn KeyValueStore, prefix: &str) -> BTreeSet<String> {
    let (mut keys, mut cursor) = (BTreeSet::new(), None);
    loop {
        let page = store.keys(prefix, cursor).await.unwrap();
        keys.extend(page.keys);
        cursor = page.cursor;
        if cursor.is_none() {
            return keys;
        }
    }
}

#[tokio::test]
async fn any_key_can_be_set_listed_and_deleted() {
    for kind in [Kind::Redis, Kind::Nats] {
        let server = Server::start(kind, &[]);
        let store = open(&server.config()).key_value("default").await.unwrap();
        assert!(list(&*store, "").await.is_empty());

        let keys = ["a.b", "", "a b:ü\r\n", "*", "a..", "==YQ", &"k ".repeat(1024)].map(str::to_owned);
        store.set_many(keys.iter().map(|key| (key.clone(), key.clone().into_bytes())).collect()).await.unwrap();
        assert_eq!(store.get_many(&keys).await.unwrap(), keys.clone().map(|key| Some(key.into_bytes())), "{kind:?}");
        assert_eq!(list(&*store, "").await, keys.clone().into());
        assert_eq!(list(&*store, "*").await, ["*".to_owned()].into());

        store.delete_many(&keys[1..]).await.unwrap();
        assert_eq!(store.get_many(&keys[1..2]).await.unwrap(), [None]);
        assert_eq!((store.exists("a.b").await.unwrap(), store.exists("*").await.unwrap()), (true, false));
        assert_eq!(list(&*store, "").await, ["a.b".to_owned()].into());

        let many: BTreeSet<String> = (0..=PAGE_SIZE).map(|index| format!("n{index}")).collect();
        store.set_many(many.iter().map(|key| (key.clone(), Vec::new())).collect()).await.unwrap();
        assert_eq!(list(&*store, "n").await, many);
    }
}

#[tokio::test]
async fn conditional_writes_and_increments_are_atomic() {
    for kind in [Kind::Redis, Kind::Nats] {
        let server = Server::start(kind, &[]);
        let store = open(&server.config()).key_value("default").await.unwrap();
        let set_if = async |value: &str, condition| store.set_if("key", value.into(), None, condition).await.unwrap();

        assert!(set_if("1", Precondition::Absent).await && !set_if("2", Precondition::Absent).await);
        let first = Precondition::Version(store.entry("key").await.unwrap().unwrap().version);
        assert!(set_if("3", first.clone()).await && !set_if("4", first.clone()).await);
        assert_eq!(store.get("key").await.unwrap().unwrap(), b"3");
        store.delete("key").await.unwrap();
        assert!(!set_if("5", first).await && set_if("text", Precondition::Absent).await);
        store.increment("key", 1).await.unwrap_err();

        let replicas = [store, open(&server.config()).key_value("default").await.unwrap()];
        let sums = join_all((0..20_usize).map(|index| replicas[index % 2].increment("count", -1))).await;
        assert_eq!(sums.into_iter().map(Result::unwrap).collect::<BTreeSet<_>>(), (-20..0).collect());
        assert_eq!(replicas[0].get("count").await.unwrap().unwrap(), b"-20");
    }
}

#[tokio::test]
async fn redis_has_plain_keys_with_ttls_and_nats_refuses_ttls() {
    let hour = Some(Duration::from_secs(3600));
    let server = Server::start(Kind::Redis, &[]);
    let backends = open(&server.config());
    let store = backends.key_value("default").await.unwrap();
    let session = backends.redis_session(RedisAddress::parse(&server.url()).unwrap()).await.unwrap();

    session.query::<()>(cmd("SET").arg("old").arg("value")).await.unwrap();
    let entry = store.entry("old").await.unwrap().unwrap();
    assert_eq!(entry.value, b"value");
    assert!(store.set_if("old", b"x".to_vec(), hour, Precondition::Version(entry.version)).await.unwrap());
    store.set("new", b"x".to_vec(), hour).await.unwrap();
    for key in ["old", "new"] {
        assert!((1..=3600).contains(&session.query::<i64>(cmd("TTL").arg(key)).await.unwrap()));
    }

    let server = Server::start(Kind::Nats, &[]);
    let store = open(&server.config()).key_value("default").await.unwrap();
    assert!(matches!(store.set("key", Vec::new(), hour).await, Err(Error::InvalidArgument(_))));
    assert!(!store.exists("key").await.unwrap());
}

#[tokio::test]
async fn a_server_that_is_down_or_frozen_gives_errors_until_it_is_back() {
    let check = async |kind| {
        let mut server = Server::start(kind, &[]);
        let store = open(&server.config()).key_value("default").await.unwrap();
        store.set("key", b"kept".to_vec(), None).await.unwrap();

        server.kill();
        store.get("key").await.unwrap_err();
        server.restart();
        assert_eq!(eventually(async || store.get("key").await).await.unwrap(), b"kept");

        server.freeze();
        assert!(matches!(store.get("key").await, Err(Error::Timeout(_))), "{kind:?}");
        server.thaw();
        assert_eq!(eventually(async || store.get("key").await).await.unwrap(), b"kept");
    };
    tokio::join!(check(Kind::Redis), check(Kind::Nats));
}

#[tokio::test]
async fn a_bucket_that_nats_has_lost_is_not_created_again() {
    let mut server = Server::start(Kind::Nats, &[]);
    let store = open(&server.config()).key_value("default").await.unwrap();
    store.set("key", b"lost".to_vec(), None).await.unwrap();

    server.restart_empty();
    eventually(async || {
        let error = store.get("key").await.unwrap_err();
        if error.to_string().contains("has lost it") { Ok(()) } else { Err(error) }
    })
    .await;
}
