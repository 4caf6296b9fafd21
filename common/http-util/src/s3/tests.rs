//! Tests of the client against a transport in memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::retry::{Limit, Timeouts};
use super::*;

/// A request as the server has received it.
#[derive(Clone)]
struct Received {
    method: Method,
    path: String,
    query: HashMap<String, String>,
    headers: HashMap<&'static str, String>,
    body: Bytes,
}

/// A function that gets the number of earlier requests, and the current one.
type RequestHandler = fn(usize, &Received) -> Result<Response, RequestError>;

struct MockServer {
    answer: RequestHandler,
    requests: Mutex<Vec<Received>>,
    has_received: Notify,
}

#[async_trait]
impl Transport for Arc<MockServer> {
    async fn send(&self, request: &Request) -> Result<Response, RequestError> {
        let received = Received {
            method: request.method.clone(),
            path: request.url.path().to_owned(),
            query: request.url.query_pairs().into_owned().collect(),
            headers: request.headers.iter().cloned().collect(),
            body: request.body()?.unwrap_or_default().collect().await.unwrap().to_bytes(),
        };
        let mut requests = self.requests.lock();
        let response = (self.answer)(requests.len(), &received);
        requests.push(received);
        self.has_received.notify_one();
        response
    }
}

impl MockServer {
    fn requests(&self) -> Vec<Received> {
        self.requests.lock().clone()
    }
}

/// Credentials whose key is the number of earlier uses.
struct RotatingKeys(AtomicUsize);

#[async_trait]
impl CredentialProvider for RotatingKeys {
    async fn current(&self) -> Result<Credentials, RequestError> {
        Ok(credentials(self.0.fetch_add(1, Ordering::Relaxed).to_string(), "secret".to_owned(), None))
    }
}

fn start(policy: RetryPolicy, answer: RequestHandler) -> (Arc<Client>, Arc<MockServer>) {
    let server = Arc::new(MockServer { answer, requests: Mutex::default(), has_received: Notify::new() });
    let bucket = Bucket::new("https://s3.example", "b", DEFAULT_REGION, false).unwrap();
    let policy = RetryPolicy { delay_min: Duration::from_millis(1), ..policy };
    let client = Client::new(bucket, Box::new(Arc::clone(&server)), Box::new(RotatingKeys(0.into())), policy);
    (Arc::new(client), server)
}

fn patient(timeouts: Timeouts) -> RetryPolicy {
    RetryPolicy { limit: Limit::Time { timeouts, notify: |_| {} }, ..RetryPolicy::patient(|_| {}) }
}

fn respond(status: u16, body: &str) -> Result<Response, RequestError> {
    let response = http::Response::builder().status(status).header("content-length", body.len()).header("etag", "tag");
    Ok(response.body(stream::iter([Ok(Bytes::from(body.to_owned()))]).boxed()).unwrap())
}

fn error(status: u16, code: &str) -> Result<Response, RequestError> {
    respond(status, &format!("<Error><Code>{code}</Code><SignatureProvided>abc</SignatureProvided></Error>"))
}

fn endless() -> Result<Response, RequestError> {
    Ok(Response::new(stream::iter([Ok(Bytes::from("half"))]).chain(stream::pending()).boxed()))
}

fn listing(key: &str, next: Option<usize>) -> Result<Response, RequestError> {
    let next = next.map(|next| format!("<NextContinuationToken>{next}</NextContinuationToken>")).unwrap_or_default();
    respond(
        200,
        &format!("<ListBucketResult><Contents><Key>{key}</Key><Size>3</Size></Contents>{next}</ListBucketResult>"),
    )
}

fn page_number(request: &Received) -> usize {
    request.query.get("continuation-token").map_or(1, |token| token.parse().unwrap())
}

#[track_caller]
fn message<T: std::fmt::Debug>(result: Result<T, RequestError>) -> String {
    result.unwrap_err().to_string()
}

#[tokio::test]
async fn transient_errors_are_retried_and_permanent_ones_are_not() {
    static NOTICES: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let policy = RetryPolicy::patient(|line| NOTICES.lock().push(line.to_owned()));
    let (client, server) = start(policy, |nth, request| match (request.path.as_str(), nth) {
        ("/b/denied", _) => error(403, "SignatureDoesNotMatch"),
        ("/b/no-bucket", _) => error(404, "NoSuchBucket"),
        ("/b/untrusted", _) => Err(RequestError::Permanent("invalid certificate".into())),
        (_, 0) => error(400, "RequestTimeout"),
        (_, 1) => error(503, "SlowDown"),
        (_, 2) => Err(RequestError::Transient("connection reset".into())),
        _ => respond(200, ""),
    });

    client.put("a", &Upload::from_bytes("content".into()).await.unwrap()).await.unwrap();
    assert_eq!(server.requests().len(), 4);
    assert_eq!(
        NOTICES.lock()[0],
        "cannot upload s3://b/a; retrying for up to 15 min: status 400 Bad Request: RequestTimeout"
    );

    assert_eq!(message(client.download("denied", None, 9).await), "status 403 Forbidden: SignatureDoesNotMatch");
    assert!(!client.download("no-bucket", None, 9).await.unwrap_err().is_missing_object());
    assert_eq!(message(client.download("untrusted", None, 9).await), "invalid certificate");
    assert_eq!(server.requests().len(), 7);
}

#[tokio::test]
async fn each_attempt_has_current_credentials_and_the_whole_content() {
    let content = Bytes::from("a".repeat(1_000_000));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &content).unwrap();

    for upload in [Upload::from_bytes(content.clone()).await, Upload::from_file(file.path().to_owned()).await] {
        let (client, server) = start(RetryPolicy::BRIEF, |nth, _| respond(if nth == 0 { 500 } else { 200 }, ""));
        client.put("a", &upload.unwrap()).await.unwrap();

        assert_eq!(server.requests().len(), 2);
        for (nth, request) in server.requests().iter().enumerate() {
            assert!(request.body == content && request.query["X-Amz-Credential"].starts_with(&format!("{nth}/")));
            assert_eq!(request.query["X-Amz-SignedHeaders"], "content-md5;host");
            assert_eq!(request.headers["content-md5"], "dwfWrk4CfHDuoqk1wilvIQ==");
            assert_eq!(request.headers["content-length"], "1000000");
        }
    }
}

#[tokio::test]
async fn a_request_that_has_used_up_its_retries_ends_all_others() {
    let timeouts = Timeouts { retry: Duration::from_millis(100), stall: Duration::from_hours(1) };
    let (client, _) = start(patient(timeouts), |_, request| match request.path.as_str() {
        "/b/endless" => endless(),
        _ => error(503, "SlowDown"),
    });

    let (first, concurrent) = tokio::join!(client.delete("a"), client.download("endless", None, 9));
    for message in [message(first), message(concurrent), message(client.download("endless", None, 9).await)] {
        assert!(message.contains("unavailable for too long: status 503"), "{message}");
    }
}

#[tokio::test]
async fn brief_retries_end_only_their_own_request() {
    let (client, server) = start(RetryPolicy::BRIEF, |nth, _| respond(if nth < 3 { 503 } else { 200 }, "ok"));

    assert_eq!(message(client.stream("a", None).await), "status 503 Service Unavailable");
    assert_eq!(server.requests().len(), 3);
    assert_eq!(client.stream("a", None).await.unwrap().length, 2);
}

#[test]
fn delays_grow_and_follow_the_server_up_to_a_limit() {
    let delay = |policy: RetryPolicy, retries, retry_after: &str| {
        let headers = http::HeaderMap::from_iter([(http::header::RETRY_AFTER, retry_after.parse().unwrap())]);
        policy.delay(retries, &RequestError::from_response(StatusCode::TOO_MANY_REQUESTS, &headers, "")).as_millis()
    };

    assert_eq!([0, 1].map(|retries| delay(RetryPolicy::BRIEF, retries, "soon")), [100, 500]);
    assert_eq!(["0", "1", "86400"].map(|asked| delay(RetryPolicy::BRIEF, 0, asked)), [100, 1000, 2000]);
    assert_eq!(
        [0, 1, 8, 99].map(|retries| delay(RetryPolicy::patient(|_| {}), retries, "0")),
        [250, 500, 60_000, 60_000]
    );
}

#[tokio::test]
async fn a_stalled_download_starts_again() {
    let timeouts = Timeouts { stall: Duration::from_millis(100), ..Timeouts::OUTAGE };
    let (client, _) = start(patient(timeouts), |nth, _| if nth == 1 { endless() } else { respond(200, "whole") });
    client.delete("a").await.unwrap();

    assert_eq!(client.download("a", None, 9).await.unwrap(), "whole");
}

#[tokio::test]
async fn a_download_has_its_range_and_a_limit() {
    let (client, server) =
        start(RetryPolicy::BRIEF, |nth, _| if nth == 0 { respond(206, "23") } else { respond(200, "01234") });

    assert_eq!(client.download("a", Some(2..4), 5).await.unwrap(), "23");
    assert_eq!(client.download("a", Some(2..4), 5).await.unwrap(), "23");
    assert_eq!(server.requests()[0].headers["range"], "bytes=2-3");
    assert_eq!(message(client.download("a", None, 4).await), "the response is larger than 4 bytes");
}

#[tokio::test]
async fn a_listing_has_any_number_of_pages_but_ends() {
    let (client, _) = start(RetryPolicy::BRIEF, |_, request| {
        let page = page_number(request);
        let next = if request.query["prefix"] == "d/loop" { Some(1) } else { (page < 150).then_some(page + 1) };
        listing(&format!("d/{page}"), next)
    });

    assert_eq!(
        client.list_all("d/", "").await.unwrap(),
        (1..=150).map(|page| (page.to_string(), 3)).collect::<Vec<_>>()
    );
    assert_eq!(message(client.list_all("d/", "loop").await), "the server repeats a page");
}

#[tokio::test]
async fn pages_without_names_are_skipped_up_to_a_limit() {
    let (client, server) = start(RetryPolicy::BRIEF, |_, request| {
        let page = page_number(request);
        listing(if page == 3 { "d/b" } else { "d/" }, Some(page + 1))
    });

    assert_eq!(client.list_after("d/", Some("a"), 7).await.unwrap(), ["b"]);
    assert_eq!(["start-after", "max-keys"].map(|name| server.requests()[0].query[name].clone()), ["d/a", "7"]);
    assert_eq!(message(client.list_after("other/", None, 7).await), "the server returned 100 empty pages");
}

#[tokio::test]
async fn a_multipart_upload_is_aborted_unless_it_is_complete() {
    let (client, server) = start(RetryPolicy::BRIEF, |nth, _| match nth {
        0 | 4 => respond(200, "<InitiateMultipartUploadResult><UploadId>id</UploadId></InitiateMultipartUploadResult>"),
        3 => respond(200, "<CompleteMultipartUploadResult/>"),
        5 => error(200, "InternalError"),
        _ => respond(200, ""),
    });

    let mut upload = MultipartUpload::begin(Arc::clone(&client), "good").await.unwrap();
    for part in ["one", "two"] {
        upload.append(&Upload::from_bytes(part.into()).await.unwrap()).await.unwrap();
    }
    upload.complete().await.unwrap();
    assert_eq!(server.requests()[2].query["partNumber"], "2");
    assert_eq!(String::from_utf8_lossy(&server.requests()[3].body).matches("<ETag>tag</ETag>").count(), 2);

    assert_eq!(message(MultipartUpload::begin(client, "bad").await.unwrap().complete().await), "InternalError");
    while server.requests().len() < 7 {
        server.has_received.notified().await;
    }
    let aborted = server.requests().into_iter().filter(|request| request.method == Method::DELETE);
    assert_eq!(aborted.map(|request| request.path).collect::<Vec<_>>(), ["/b/bad"]);
}

#[test]
fn a_bucket_is_part_of_the_path_or_of_the_host() {
    let address =
        |endpoint, name, is_virtual_hosted| match Bucket::new(endpoint, name, DEFAULT_REGION, is_virtual_hosted) {
            Ok(bucket) => bucket.base_url().to_string(),
            Err(error) => error.to_string(),
        };

    assert_eq!(address("https://s3.example", "b", false), "https://s3.example/b/");
    assert_eq!(address("https://s3.example", "b", true), "https://b.s3.example/");
    assert!(["s3.example", "ftp://s3.example"].iter().all(|url| address(url, "b", false).starts_with("endpoint: ")));
    assert!(["", "a/b"].iter().all(|name| address("https://s3.example", name, false).starts_with("bucket: ")));
}
