//! Scheduled backups to a mock of S3, when the bucket or the directory fails. `s3.sh` uses a real server.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use axum::Router;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use http_util::s3::content_md5;
use tokio::runtime::Runtime;

use super::failures::{wait_for_doctor, wait_for_warning};
use super::rebuild::wait_for_metric;
use super::{bireme, check_output};
use crate::support::control_plane::Member;
use crate::support::wait::{self, LIMIT};

/// An empty listing with the XML namespace of Google Cloud Storage.
const LISTING: &str = "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'></ListBucketResult>";

/// Serves a bucket until the runtime is dropped, and starts a server that backs up to it and to `dir/backups`.
fn start(bucket: Router, dir: &Path, interval: &str) -> (Runtime, Member) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    drop(runtime.spawn(async { axum::serve(listener, bucket).await }));

    fs::write(dir.join("credentials"), "aws_access_key_id = key\naws_secret_access_key = secret\n").unwrap();
    let dir = dir.display();
    let mut member = Member::new().with_settings(&format!(
        "backup:\n  interval: {interval}\n  directory: {dir}/backups\n  \
         s3: {{endpoint: 'http://{address}', bucket: test, credentialsFile: {dir}/credentials}}\n"
    ));
    member.start(&["--cluster-init"]);
    (runtime, member)
}

#[test]
fn an_overloaded_bucket_gets_a_backup_although_the_directory_fails() {
    let (uploads, received) = mpsc::channel();
    let requests = Arc::new(AtomicUsize::new(0));
    let answer = move |method: Method, headers: HeaderMap, body: Bytes| async move {
        match (requests.fetch_add(1, Ordering::Relaxed), method) {
            (0, _) => (StatusCode::TOO_MANY_REQUESTS, ""),
            (_, Method::GET) => (StatusCode::OK, LISTING),
            (2, _) => (StatusCode::BAD_GATEWAY, ""),
            (3, _) => (StatusCode::GATEWAY_TIMEOUT, ""),
            _ => {
                uploads.send((headers, body)).unwrap();
                (StatusCode::OK, "")
            }
        }
    };
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("backups"), "not a directory").unwrap();

    let (runtime, member) = start(Router::new().fallback(answer), dir.path(), "12h");
    wait_for_metric(&member, "bireme_backup_failures_total{destination=\"directory\"}");
    wait_for_metric(&member, "bireme_backup_last_success_timestamp_seconds{destination=\"s3\"}");

    let (headers, body) = received.try_recv().unwrap();
    assert_eq!(headers["content-md5"], runtime.block_on(content_md5(&body[..])).unwrap());
    let (file, new) = (dir.path().join("uploaded.bak"), Member::new());
    fs::write(&file, body).unwrap();
    let restored = bireme(&["restore", file.to_str().unwrap(), "--data-dir", new.data().to_str().unwrap()]);
    check_output(&restored, true, "has no keys");
}

#[test]
fn the_directory_gets_backups_while_the_bucket_hangs_and_becomes_overdue() {
    let dir = tempfile::tempdir().unwrap();
    let (_runtime, member) = start(Router::new().fallback(std::future::pending::<()>), dir.path(), "1s");

    let fifth_file = wait::poll(LIMIT, || fs::read_dir(dir.path().join("backups")).ok()?.nth(4));
    assert!(fifth_file.is_some(), "{}", member.logs());

    wait_for_warning(&member, "BackupOverdue", "/test/ is overdue");
    wait_for_doctor(&member, "limited", "/test/ is overdue");
}
