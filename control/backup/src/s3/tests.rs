//! Tests of the client against mocks on loopback.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::extract::Query;
use axum::response::{IntoResponse, Response};
use http::Uri;
use rustls::pki_types::PrivateKeyDer;
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use super::*;
use crate::cluster::background_runtime;
use crate::location::RepositoryLocation;

/// Serves on loopback until the runtime ends, and returns the URL.
pub(super) async fn serve(service: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    drop(tokio::spawn(async { axum::serve(listener, service).await }));
    url
}

/// A bucket, and the file with its credentials.
struct MockBucket {
    endpoint: String,
    credentials: NamedTempFile,
    requests: Arc<AtomicUsize>,
}

impl MockBucket {
    fn at(endpoint: String) -> Self {
        let credentials = NamedTempFile::new().unwrap();
        std::fs::write(&credentials, "aws_access_key_id = key\naws_secret_access_key = secret\n").unwrap();
        Self { endpoint, credentials, requests: Arc::default() }
    }

    /// `answer` gets the number of earlier requests, the path, and the query.
    async fn start(answer: fn(usize, &str, &HashMap<String, String>) -> Response) -> Self {
        let requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&requests);
        let handler = move |uri: Uri, Query(query): Query<HashMap<String, String>>, _: Bytes| async move {
            answer(count.fetch_add(1, Ordering::Relaxed), uri.path(), &query)
        };
        Self { requests, ..Self::at(serve(Router::new().fallback(handler)).await) }
    }

    fn settings(&self, prefix: &str) -> S3Settings {
        let (endpoint, file) = (&self.endpoint, self.credentials.path());
        let settings =
            serde_json::json!({"endpoint": endpoint, "bucket": "b", "prefix": prefix, "credentialsFile": file});
        serde_json::from_value(settings).unwrap()
    }

    async fn client(&self) -> S3Client {
        S3Client::open(&self.settings(""), &[]).await.unwrap()
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }
}

fn error(status: u16, code: &str) -> Response {
    let body = format!("<Error><Code>{code}</Code><SignatureProvided>abc</SignatureProvided></Error>");
    (StatusCode::from_u16(status).unwrap(), body).into_response()
}

fn listing(keys: &[&str]) -> Response {
    let items: Vec<_> = keys.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect();
    format!("<ListBucketResult>{}</ListBucketResult>", items.concat()).into_response()
}

#[track_caller]
fn message<T: std::fmt::Debug>(result: anyhow::Result<T>) -> String {
    format!("{:#}", result.unwrap_err())
}

#[tokio::test]
async fn an_error_names_the_object_and_the_code_of_the_server() {
    let bucket = MockBucket::start(|nth, path, _| match (path, nth) {
        ("/b/denied", _) => error(403, "SignatureDoesNotMatch"),
        ("/b/no-bucket", _) => error(404, "NoSuchBucket"),
        (_, 0) => error(400, "RequestTimeout"),
        (_, 1) => error(503, "SlowDown"),
        _ => ().into_response(),
    });
    let bucket = bucket.await;
    let client = bucket.client().await;

    client.upload("a", &Upload::from_bytes("content".into()).await.unwrap()).await.unwrap();
    assert_eq!(bucket.requests(), 3);

    let denied = message(client.download("denied", None).await);
    assert_eq!(denied, "cannot download s3://b/denied: status 403 Forbidden: SignatureDoesNotMatch");
    assert!(message(client.download("no-bucket", None).await).contains("NoSuchBucket"));
    assert_eq!(bucket.requests(), 5);
}

#[tokio::test]
async fn a_server_that_has_never_answered_is_not_waited_for() {
    // The socket holds the port, but does not listen.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let bucket = MockBucket::at(format!("http://{}", socket.local_addr().unwrap()));

    let message = message(bucket.client().await.list("").await);
    assert!(message.contains("refused") && !message.contains("too long") && !message.contains("X-Amz"), "{message}");
}

#[tokio::test]
async fn an_untrusted_certificate_is_not_retried() {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(crypto::provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![certified.cert.der().clone()], key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bucket = MockBucket::at(format!("https://{}", listener.local_addr().unwrap()));

    // A second connection would get no handshake, and so another error.
    let handshake = async {
        tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(listener.accept().await.unwrap().0).await.is_err()
    };
    let client = bucket.client().await;
    let (is_refused, listed) = tokio::join!(handshake, client.list(""));
    let message = message(listed);
    assert!(is_refused && message.contains("certificate"), "{message}");
}

#[test]
fn a_repository_below_an_uncleaned_prefix_is_still_found() {
    let runtime = background_runtime().unwrap();
    let bucket = runtime.block_on(MockBucket::start(|_, _, query| {
        let keys = ["/old/config", "old/config", "damaged//x/snapshots/1", "/new/other"];
        match query["prefix"].as_str() {
            prefix if prefix.starts_with("/refused") => error(400, "XMinioInvalidObjectName"),
            prefix if prefix.starts_with("/denied") => error(403, "AccessDenied"),
            prefix => listing(&keys.into_iter().filter(|key| key.starts_with(prefix)).collect::<Vec<_>>()),
        }
    }));
    let open = |prefix: &str| RepositoryLocation::Bucket(bucket.settings(prefix)).storage(runtime.handle());

    for (written, used) in [
        ("/old/", "/old/"),
        ("./old/", "old/"),
        ("damaged//x/", "damaged//x/"),
        ("/new/", "new/"),
        ("/refused/", "refused/"),
    ] {
        assert_eq!(open(written).unwrap().location(), format!("s3://b/{used}"));
    }
    assert!(message(open("/denied/")).contains("AccessDenied"));
}

#[test]
fn storage_reports_a_missing_object_and_survives_its_runtime() {
    let runtime = background_runtime().unwrap();
    let bucket = runtime.block_on(MockBucket::start(|_, path, _| match path {
        "/b/missing" => error(404, "NoSuchKey"),
        "/b/no-bucket" => error(404, "NoSuchBucket"),
        "/b/gateway" => StatusCode::NOT_FOUND.into_response(),
        _ => listing(&["data/1", "database/2"]),
    }));
    let storage = RepositoryLocation::Bucket(bucket.settings("")).storage(runtime.handle()).unwrap();
    let is_missing = |name: &str| storage.read(name, None).unwrap_err().kind() == io::ErrorKind::NotFound;

    assert_eq!(["missing", "no-bucket", "gateway"].map(is_missing), [true, false, false]);
    assert_eq!(storage.list("data").unwrap(), [("data/1".to_owned(), 0)]);

    drop(runtime);
    assert!(!is_missing("missing") && storage.write("a", "content".into()).is_err());
}
