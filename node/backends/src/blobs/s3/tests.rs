//! Tests of the S3 backend. `cargo xtask test-s3` runs the ignored one against SeaweedFS.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Backends, RuntimeConfig};

/// The test's own network, which counts its connections.
#[derive(Default)]
struct CountingNetwork(AtomicUsize);

#[async_trait]
impl Network for CountingNetwork {
    async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn tls(&self) -> io::Result<Arc<rustls::ClientConfig>> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(std::env::var("S3_CA_FILE").unwrap()).unwrap()).unwrap();
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(crypto::provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
    }

    fn is_local(&self) -> bool {
        true
    }
}

async fn open(endpoint: &str, secret: &str) -> (Arc<dyn BlobStore>, Arc<CountingNetwork>) {
    let config = format!(
        "[blob_store.default]\ntype = 's3'\nendpoint = '{endpoint}'\nbucket = 'backups'\nprefix = 'blobs'\n\
         access_key_id = 'key'\nsecret_access_key = '{secret}'"
    );
    let network = Arc::new(CountingNetwork::default());
    let backends = Backends::new(RuntimeConfig::parse(&config).unwrap(), network.clone(), None);
    (backends.blobs("default").await.unwrap(), network)
}

fn content(bytes: &[u8]) -> Content {
    stream::iter(bytes.chunks(700_000).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect::<Vec<_>>()).boxed()
}

async fn read(store: &dyn BlobStore, object: &str, range: Range<u64>) -> Result<Vec<u8>> {
    let (length, content) = store.read("photos", object, range).await?;
    let bytes = content.try_collect::<Vec<_>>().await?.concat();
    assert_eq!(bytes.len() as u64, length);
    Ok(bytes)
}

/// Starts a server that sends each group of responses on one connection and then closes it.
async fn scripted_server(connections: Vec<Vec<&'static str>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for responses in connections {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            for response in responses {
                let mut length = 0;
                while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                    length = line.strip_prefix("content-length: ").map_or(length, |text| text.parse().unwrap());
                }
                lines.get_mut().read_exact(&mut vec![0; length]).await.unwrap();
                lines.get_mut().write_all(response.as_bytes()).await.unwrap();
            }
        }
    });
    endpoint
}

#[tokio::test]
async fn connections_are_kept_and_replaced_and_failures_are_errors() {
    let ok = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
    let busy = "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n";
    let denied = "HTTP/1.1 403 No\r\nContent-Length: 46\r\n\r\n<Code>Denied</Code><Message>secret</Message>\r\n";
    let truncated = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok";
    let endpoint = scripted_server(vec![vec![ok, busy, ok, denied], vec![ok, ok], vec![truncated], vec![ok]]).await;
    let (store, network) = open(&endpoint, "secret").await;
    let get = async |range| read(&*store, "a", range).await.map_err(|error| error.to_string());

    assert_eq!(get(0..u64::MAX).await.unwrap(), b"ok");
    assert_eq!(get(0..u64::MAX).await.unwrap(), b"ok");
    assert_eq!(get(0..9).await.unwrap_err(), "cannot read an object from S3: status 403 Forbidden: Denied");
    assert_eq!(network.0.load(Ordering::Relaxed), 1);

    assert_eq!(get(0..9).await.unwrap(), b"ok");
    assert_eq!(get(1..9).await.unwrap_err(), "cannot read an object from S3: the server ignores ranges");
    assert!(get(0..9).await.unwrap_err().contains("is unavailable"));
    assert_eq!(get(0..9).await.unwrap(), b"ok");
}

#[tokio::test]
async fn overloaded_gateways_and_the_responses_of_other_services_are_handled() {
    let throttled = "HTTP/1.1 429 Slow\r\nRetry-After: 0\r\nContent-Length: 0\r\n\r\n";
    let timed_out = "HTTP/1.1 504 Late\r\nContent-Length: 0\r\n\r\n";
    let google = "HTTP/1.1 200 OK\r\n\r\n<?xml version='1.0'?><ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>\
                  <Contents><Key>blobs/photos/a</Key><Generation>1</Generation></Contents></ListBucketResult>";
    let bare =
        "HTTP/1.1 200 OK\r\n\r\n<ListBucketResult><Contents><Key>blobs/photos/b</Key></Contents></ListBucketResult>";
    let found = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    let missing = "HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n";
    let script = vec![vec![throttled, timed_out, google], vec![bare], vec![found, missing]];
    let (store, _) = open(&scripted_server(script).await, "secret").await;

    assert_eq!(store.list("photos", None).await.unwrap(), ["a"]);
    assert_eq!(store.list("photos", None).await.unwrap(), ["b"]);
    store.delete("photos", "c").await.unwrap();
}

#[tokio::test]
async fn uploads_are_repeated_in_full_and_keep_their_connection() {
    let ok = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nETag: tag\r\n\r\n";
    let busy = "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n";
    let begun = "HTTP/1.1 200 OK\r\nContent-Length: 85\r\n\r\n\
                 <InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>";
    let joined = "HTTP/1.1 200 OK\r\nContent-Length: 32\r\n\r\n<CompleteMultipartUploadResult/>";
    // Each write begins by looking up its container.
    let script = [&[ok, ok][..], &[ok, busy, ok], &[ok, begun, ok, ok, joined], &[ok, busy, busy, busy]].concat();
    let (store, network) = open(&scripted_server(vec![script]).await, "secret").await;

    for length in [0, 300_000, PART_SIZE + 1] {
        store.write("photos", "a", content(&vec![b'\n'; length])).await.unwrap();
    }
    let error = store.write("photos", "a", content(b"x")).await.unwrap_err().to_string();
    assert!(error.ends_with("is unavailable: status 503 Service Unavailable"), "{error}");
    assert_eq!(network.0.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn names_cannot_leave_their_container() {
    let (store, network) = open(&scripted_server(Vec::new()).await, "secret").await;
    for (container, object) in
        [("a", "../b/c"), ("a", "x/./y"), ("a", "..\\b"), ("..", "b"), ("a/b", "c"), (MARKERS, "a")]
    {
        let result = store.metadata(container, object).await;
        assert!(matches!(result, Err(Error::InvalidArgument(_))), "{container} {object}: {result:?}");
    }
    assert_eq!(network.0.load(Ordering::Relaxed), 0);
}

#[tokio::test]
#[ignore = "needs the server of `cargo xtask test-s3`"]
async fn objects_are_stored_in_a_real_server() {
    let endpoint = std::env::var("S3_ENDPOINT").unwrap();
    let (store, network) = open(&endpoint, "secret").await;
    assert_eq!(store.container_created_at("photos").await.unwrap(), None);
    assert!(matches!(store.write("photos", "a", content(b"")).await, Err(Error::NotFound(_))));
    assert!(matches!(store.list("photos", None).await, Err(Error::NotFound(_))));
    store.create_container("photos").await.unwrap();
    assert!(store.container_created_at("photos").await.unwrap().unwrap() > 0);

    let names = ["a b+c%2e?#é&<", "dir/file", "empty"];
    for (name, bytes) in names.into_iter().zip([&b"0123456789"[..], b"x", b""]) {
        store.write("photos", name, content(bytes)).await.unwrap();
        assert_eq!(read(&*store, name, 0..u64::MAX).await.unwrap(), bytes);
        assert_eq!(read(&*store, name, 0..100).await.unwrap(), bytes);
    }
    for (range, bytes) in [(2..5, "234"), (8..u64::MAX, "89"), (10..20, ""), (30..40, ""), (3..3, "")] {
        assert_eq!(read(&*store, names[0], range).await.unwrap(), bytes.as_bytes());
    }
    assert_eq!(store.metadata("photos", names[0]).await.unwrap().unwrap().size, 10);
    assert_eq!(store.list("photos", None).await.unwrap(), names);
    assert_eq!(store.list("photos", Some(names[0])).await.unwrap(), names[1..]);
    assert!(store.list("photos", Some("empty")).await.unwrap().is_empty());
    store.delete("photos", "empty").await.unwrap();
    store.delete("photos", "empty").await.unwrap();
    assert_eq!(store.metadata("photos", "empty").await.unwrap(), None);
    assert!(matches!(read(&*store, "empty", 0..1).await, Err(Error::NotFound(_))));
    assert_eq!(network.0.load(Ordering::Relaxed), 1);

    // A failed upload leaves the previous object.
    let large = (0..=250).collect::<Vec<u8>>().repeat(2 * PART_SIZE / 250);
    for length in [PART_SIZE, large.len()] {
        store.write("photos", "large", content(&large[..length])).await.unwrap();
        let failing = content(&large[1..]).chain(stream::iter([Err(Error::QuotaExceeded)])).boxed();
        assert!(matches!(store.write("photos", "large", failing).await, Err(Error::QuotaExceeded)));
        assert!(read(&*store, "large", 0..u64::MAX).await.unwrap() == large[..length]);
    }

    let error = open(&endpoint, "wrong").await.0.list("photos", None).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot list objects in S3: status 403 Forbidden: SignatureDoesNotMatch");

    store.delete_container("photos").await.unwrap();
    assert_eq!(store.container_created_at("photos").await.unwrap(), None);
}
