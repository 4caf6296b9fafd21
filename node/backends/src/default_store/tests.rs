//! Tests of the server with its client.

mod administration;
mod files;
mod losses;

use std::io;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::*;
use crate::Error;
use crate::key_value::Precondition;
use crate::sql::SqliteValue;

const KEY: &[u8] = b"the key of this test's server";

/// A network in which every address is the loopback port of the test's server.
#[derive(Default)]
struct Loopback(AtomicU16);

#[async_trait]
impl Network for Loopback {
    async fn connect(&self, _: &str, _: u16) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(("127.0.0.1", self.0.load(Ordering::Relaxed))).await?;
        stream.set_nodelay(true).map(|()| stream)
    }

    async fn tls(&self) -> io::Result<Arc<rustls::ClientConfig>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_local(&self) -> bool {
        true
    }
}

struct TestServer {
    directory: TempDir,
    network: Arc<Loopback>,
    server: Option<Arc<Server>>,
    task: Option<JoinHandle<std::convert::Infallible>>,
}

impl TestServer {
    async fn new() -> Self {
        let mut server = Self { directory: TempDir::new().unwrap(), network: Arc::default(), server: None, task: None };
        std::fs::write(server.directory.path().join("key"), KEY).unwrap();
        server.start().await;
        server
    }

    async fn start(&mut self) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        self.network.0.store(listener.local_addr().unwrap().port(), Ordering::Relaxed);
        let (data, key) = (self.directory.path().join("data"), self.directory.path().join("key"));
        let server = Server::start(data, key, self.server.is_some(), drop).await;
        self.server = Some(Arc::clone(&server));
        self.task = Some(tokio::spawn(server.serve(listener)));
    }

    async fn stop(&mut self) {
        let task = self.task.take().unwrap();
        task.abort();
        assert!(task.await.is_err());
        self.network.0.store(0, Ordering::Relaxed);
    }

    async fn client_with(&self, credential: Credential) -> Arc<dyn DefaultStore> {
        self.client_of_revision(credential, None).await
    }

    async fn client_of_revision(
        &self,
        credential: Credential,
        workload: Option<Box<Credential>>,
    ) -> Arc<dyn DefaultStore> {
        let location =
            Location::Server(ServerLocation { hosts: vec!["store".to_owned()], port: 1, credential, workload });
        open(&location, &(Arc::clone(&self.network) as _)).await.unwrap()
    }

    async fn client(&self, name: &str) -> Arc<dyn DefaultStore> {
        self.client_with(Credential::derive(KEY, name, 1 << 20)).await
    }

    async fn bucket(&self, name: &str) -> Arc<dyn KeyValueStore> {
        self.client(name).await.key_value("default").await.unwrap()
    }
}

#[track_caller]
fn assert_fails_with<T>(result: Result<T>, part: &str) {
    let error = result.map(drop).unwrap_err().to_string();
    assert!(error.contains(part), "{error}");
}

#[tokio::test]
async fn clients_of_one_workload_share_its_keys() {
    let server = TestServer::new().await;
    let (first, second) = (server.bucket("a").await, server.bucket("a").await);
    let increments = (0..400).flat_map(|_| [first.increment("n", 1), second.increment("n", 1)]);
    futures::future::try_join_all(increments).await.unwrap();

    let entry = second.entry("n").await.unwrap().unwrap();
    assert_eq!(entry.value, b"800");
    assert!(first.set_if("n", vec![1], None, Precondition::Version(entry.version)).await.unwrap());
    first.set_many(vec![("m".to_owned(), vec![2])]).await.unwrap();
    first.delete("n").await.unwrap();
    assert_eq!(second.keys("", None).await.unwrap().keys, ["m"]);
    assert!(matches!(first.set("large", vec![0; 2 << 20], None).await, Err(Error::QuotaExceeded)));
    assert!(!server.bucket("b").await.exists("m").await.unwrap());
}

#[tokio::test]
async fn a_credential_is_valid_for_one_name_quota_and_key() {
    let server = TestServer::new().await;
    let (mut renamed, mut enlarged) = (Credential::derive(KEY, "a", 1), Credential::derive(KEY, "a", 1));
    (renamed.name, enlarged.quota) = ("b".to_owned(), 2);

    for credential in [renamed, enlarged, Credential::derive(b"other", "a", 1), Credential::derive(KEY, "../a", 1)] {
        let bucket = server.client_with(credential).await.key_value("default").await.unwrap();
        let error = bucket.get("k").await.unwrap_err().to_string();
        assert!(error.contains("credential is not valid"), "{error}");
    }
    assert_eq!(std::fs::read_dir(server.directory.path().join("data")).unwrap().count(), 1, "only the list of stores");
}

#[tokio::test]
async fn an_outage_is_an_error_and_the_client_reconnects() {
    let mut server = TestServer::new().await;
    let bucket = server.bucket("a").await;
    bucket.set("k", vec![1], None).await.unwrap();

    server.stop().await;
    assert!(matches!(bucket.get("k").await, Err(Error::Unavailable { .. })));

    server.start().await;
    assert_eq!(bucket.get("k").await.unwrap(), Some(vec![1]));
}

#[tokio::test]
async fn the_transaction_of_a_client_that_disappears_is_rolled_back() {
    let server = TestServer::new().await;
    let first = server.client("a").await.sqlite("default").await.unwrap();
    for sql in ["CREATE TABLE t (x)", "BEGIN", "INSERT INTO t VALUES (1)"] {
        first.execute(sql.to_owned(), Vec::new()).await.unwrap();
    }
    drop(first);

    let second = server.client("a").await.sqlite("default").await.unwrap();
    second.execute("INSERT INTO t VALUES (?)".to_owned(), vec![SqliteValue::Integer(2)]).await.unwrap();
    let selected = second.execute("SELECT x FROM t".to_owned(), Vec::new()).await.unwrap();
    assert_eq!(selected.rows, [[SqliteValue::Integer(2)]]);
}

#[tokio::test]
async fn blobs_are_streamed_and_a_failed_upload_changes_nothing() {
    let server = TestServer::new().await;
    let blobs = server.client("a").await.blobs().await.unwrap();
    let content = |bytes: &[u8]| futures::stream::iter([Ok(Bytes::copy_from_slice(bytes))]);
    let bytes: Vec<u8> = (0..=250).cycle().take(300_000).collect();
    assert!(matches!(blobs.write("c", "o", content(&bytes).boxed()).await, Err(Error::NotFound(_))));
    blobs.create_container("c").await.unwrap();
    blobs.write("c", "o", content(&bytes).boxed()).await.unwrap();

    let broken = content(b"other").chain(futures::stream::iter([Err(Error::NotFound("source".to_owned()))]));
    assert!(blobs.write("c", "o", broken.boxed()).await.is_err());
    assert!(matches!(blobs.write("c", "o", content(&vec![0; 2 << 20]).boxed()).await, Err(Error::QuotaExceeded)));

    let (length, chunks) = blobs.read("c", "o", 1..u64::MAX).await.unwrap();
    assert_eq!(length, 299_999);
    assert!(chunks.try_collect::<Vec<_>>().await.unwrap().concat() == bytes[1..]);
    assert_eq!(blobs.list("c", None).await.unwrap(), ["o"]);
}

#[tokio::test]
async fn an_oversized_frame_closes_only_its_connection() {
    let server = TestServer::new().await;
    let mut stream = server.network.connect("store", 1).await.unwrap();
    stream.write_u32(u32::MAX).await.unwrap();
    let mut received = Vec::new();
    stream.read_to_end(&mut received).await.unwrap();

    assert_eq!(protocol::decode::<protocol::Greeting>(&received[4..]).unwrap().version, protocol::VERSION);
    assert_eq!(server.bucket("a").await.get("k").await.unwrap(), None);
}

#[test]
fn the_encoding_is_stable() {
    use protocol::{KeyValueOperation, Operation, Request};
    let operation = KeyValueOperation::Increment("n".to_owned(), -1);
    let request = Request { id: 7, operation: Operation::KeyValue { label: "a".to_owned(), operation } };
    assert_eq!(protocol::encode(&request).unwrap(), b"\x07\x00\x01a\x04\x01n\x01");
}

#[test]
fn only_labels_without_another_backend_need_the_store() {
    const REDIS: &str = "key_value_store.cache = { type = 'redis', url = 'redis://cache' }";
    const POSTGRES: &str = "postgres_database.default.url = 'postgres://app@db'";
    let both = format!("{POSTGRES}\nsqlite_database.default.type = 'default'");
    let local = format!("{REDIS}\nkey_value_store.local.type = 'spin'");
    let labels = |label: &str| label.split_terminator(',').map(str::to_owned).collect::<Vec<_>>();

    for (config, key_value, database, expected) in [
        ("", "", "", false),
        ("", "counter", "", true),
        ("", "", "default", true),
        (REDIS, "cache,counter", "", false),
        (REDIS, "cache,default", "", true),
        (&local, "local", "", true),
        ("", "", "unknown", false),
        (POSTGRES, "", "default", false),
        (&both, "", "default", true),
    ] {
        let parsed = RuntimeConfig::parse(config).unwrap();
        let is_used = parsed.uses_default_store(&labels(key_value), &labels(database), &[]);
        assert_eq!(is_used, expected, "{config:?} {key_value:?} {database:?}");
    }
    assert!(RuntimeConfig::default().uses_default_store(&[], &[], &labels("photos")));
}
