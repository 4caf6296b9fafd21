//! A registry that confirms every blob in a HEAD request, whether it has it or not. Repositories whose names start with
//! `private` need the login `ann:secret`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use registry_client::manifest::{Descriptor, Manifest};
use registry_client::{BlobStore, Digest};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

const LOGIN: &str = "authorization: Basic YW5uOnNlY3JldA==";

/// A running registry.
pub(super) struct MockRegistry {
    host: String,
    state: Arc<State>,
    task: JoinHandle<()>,
}

struct State {
    blobs: Arc<BlobStore>,
    /// The content at each path.
    paths: Mutex<BTreeMap<String, Digest>>,
    /// For each request, the content that it has downloaded.
    requests: Mutex<Vec<Option<Digest>>>,
    /// The blob whose last byte is held back.
    paused: watch::Sender<Option<Digest>>,
    /// Whether the ends of blobs that it lacks are sent.
    guesses_ends: Mutex<bool>,
}

impl MockRegistry {
    pub(super) async fn start(blobs: &Arc<BlobStore>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = listener.local_addr().unwrap().to_string();
        let state = Arc::new(State {
            blobs: Arc::clone(blobs),
            paths: Mutex::default(),
            requests: Mutex::default(),
            paused: watch::Sender::new(None),
            guesses_ends: Mutex::default(),
        });
        let shared = Arc::clone(&state);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).serve(stream));
            }
        });
        Self { host, state, task }
    }

    pub(super) fn host(&self) -> &str {
        &self.host
    }

    /// Tags an image, with all its blobs but the missing ones. Returns its reference.
    pub(super) fn add(&self, repository: &str, manifest: &Manifest, missing: &[&Descriptor]) -> String {
        let digest = self.state.blobs.put(&serde_json::to_vec(manifest).unwrap()).unwrap();
        let mut paths = self.state.paths.lock();
        paths.insert(format!("/v2/{repository}/manifests/1"), digest);
        for part in manifest.layers.iter().chain([&manifest.config]) {
            let path = format!("/v2/{repository}/blobs/{}", part.digest);
            if missing.contains(&part) {
                paths.remove(&path);
            } else {
                paths.insert(path, part.digest.clone());
            }
        }
        format!("{}/{repository}:1", self.host)
    }

    pub(super) fn pause(&self, blob: Option<&Descriptor>) {
        self.state.paused.send_replace(blob.map(|blob| blob.digest.clone()));
    }

    pub(super) fn guess_ends(&self) {
        *self.state.guesses_ends.lock() = true;
    }

    pub(super) fn requests(&self) -> usize {
        self.state.requests.lock().len()
    }

    pub(super) fn downloads(&self, blob: &Descriptor) -> usize {
        self.state.requests.lock().iter().flatten().filter(|digest| **digest == blob.digest).count()
    }
}

impl Drop for MockRegistry {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl State {
    async fn serve(self: Arc<Self>, stream: TcpStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        let Some(path) = head.split([' ', '?']).nth(1) else { return Ok(()) };
        let is_head = head.starts_with("HEAD");
        let range = head.lines().find_map(|line| line.strip_prefix("range: bytes=")?.strip_suffix('-')?.parse().ok());

        let is_claimed = is_head || (range.is_some() && *self.guesses_ends.lock());
        let claimed = path.rsplit('/').next().and_then(|name| name.parse().ok()).filter(|_| is_claimed);
        let is_denied = path.starts_with("/v2/private") && !head.contains(LOGIN);
        let digest = self.paths.lock().get(path).cloned().or(claimed).filter(|_| !is_denied);
        self.requests.lock().push(digest.clone().filter(|_| !is_head));

        let content = digest.as_ref().map(|digest| self.blobs.read(digest).unwrap()).unwrap_or_default();
        let (status, offset) = match (&digest, range) {
            (None, _) if is_denied => ("401 -\r\nWWW-Authenticate: Basic realm=\"test\"".to_owned(), 0),
            (None, _) => ("404 -".to_owned(), 0),
            (Some(_), Some(offset)) => {
                (format!("206 -\r\nContent-Range: bytes {offset}-{}/*", content.len() - 1), offset)
            }
            (Some(digest), None) => (format!("200 -\r\nDocker-Content-Digest: {digest}"), 0),
        };
        let body = &content[offset..];
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
        stream.write_all(response.as_bytes()).await?;
        if let Some((last, start)) = body.split_last().filter(|_| !is_head) {
            stream.write_all(start).await?;
            drop(self.paused.subscribe().wait_for(|paused| *paused != digest).await);
            stream.write_all(&[*last]).await?;
        }
        Ok(())
    }
}
