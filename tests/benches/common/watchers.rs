//! Many watchers of one namespace, and the delay of their events.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;

use super::objects::{self, MARK};
use super::target::{Target, request};

/// Watches for each connection. A Go program uses one connection for all its watches.
const WATCHES_PER_CONNECTION: usize = 100;
/// Longest wait until all watchers have all events. One that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(120);
/// Pause between two checks of the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Open watches, closed on drop.
pub(crate) struct Watchers {
    stats: Arc<WatchStats>,
    count: usize,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

/// Measurements of all watches.
#[derive(Debug)]
struct WatchStats {
    /// Start of the times in objects.
    started: Instant,
    events: AtomicUsize,
    ended: AtomicUsize,
    delays: Mutex<Vec<Duration>>,
}

impl Watchers {
    /// Opens `count` watches of the benchmark's ConfigMaps, without initial events.
    pub(crate) async fn open(target: &Target, count: usize, started: Instant) -> anyhow::Result<Self> {
        let stats =
            WatchStats { started, events: AtomicUsize::new(0), ended: AtomicUsize::new(0), delays: Mutex::default() };
        let mut watchers = Self { stats: Arc::new(stats), count, tasks: Vec::with_capacity(count) };
        let path = format!(
            "{}?watch=1&sendInitialEvents=false&resourceVersionMatch=NotOlderThan&timeoutSeconds=3600",
            objects::CONFIG_MAPS
        );
        for from in (0..count).step_by(WATCHES_PER_CONNECTION) {
            let mut connection = target.connect_http2().await?;
            for _ in from..count.min(from + WATCHES_PER_CONNECTION) {
                connection.ready().await?;
                let request = request(Method::GET, &path, "application/json", String::new())?;
                let response = connection.send_request(request).await.context("cannot open a watch")?;
                anyhow::ensure!(response.status().is_success(), "the response to a watch was {}", response.status());
                watchers.tasks.push(tokio::spawn(follow(response.into_body(), Arc::clone(&watchers.stats))));
            }
        }
        Ok(watchers)
    }

    /// Waits until every watcher has had `events` events since its start.
    pub(crate) async fn wait_for_events(&self, events: usize) -> anyhow::Result<()> {
        let expected = events * self.count;
        let started = Instant::now();
        while self.stats.events.load(Ordering::Relaxed) < expected {
            let ended = self.stats.ended.load(Ordering::Relaxed);
            anyhow::ensure!(ended == 0, "{ended} of {} watches ended", self.count);
            let received = self.stats.events.load(Ordering::Relaxed);
            anyhow::ensure!(started.elapsed() < LIMIT, "{received} of {expected} events arrived within {LIMIT:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Times from sending a write to reading its event, since the last call.
    pub(crate) fn delays(&self) -> Vec<Duration> {
        std::mem::take(&mut self.stats.delays.lock())
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.tasks.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

async fn follow(mut body: Incoming, stats: Arc<WatchStats>) {
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        let now = stats.started.elapsed();
        let times = sent_times(&data);
        stats.events.fetch_add(data.iter().filter(|byte| **byte == b'\n').count(), Ordering::Relaxed);
        let mut delays = stats.delays.lock();
        delays.extend(times.map(|sent| now.saturating_sub(sent)));
    }
    stats.ended.fetch_add(1, Ordering::Relaxed);
}

/// Times at which the objects in a part of a stream were sent.
fn sent_times(text: &[u8]) -> impl Iterator<Item = Duration> + '_ {
    let starts = text.windows(MARK.len()).enumerate().filter(|(_, part)| *part == MARK.as_bytes());
    starts.filter_map(|(at, _)| {
        let digits = text.get(at + MARK.len()..)?;
        let length = digits.iter().position(|byte| !byte.is_ascii_digit())?;
        let micros = std::str::from_utf8(digits.get(..length)?).ok()?.parse().ok()?;
        Some(Duration::from_micros(micros))
    })
}
