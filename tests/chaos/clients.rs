//! Clients that know every member, send each request to a random one, and try another when it does not respond.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api_client::{empty_request, json_request};
use cli::CommandError;
use http::Method;
use seam::Random;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::Load;
use super::api::{Api, revision};
use super::history::{Event, History};
use crate::support::wait::LIMIT;

/// Writers, and the number of objects that belong to each.
const WRITERS: usize = 8;
const KEYS: u64 = 4;
/// Watches, which last the whole run.
const WATCHES: usize = 6;
/// Longest wait for a response: longer than a member holds a write, so that most get one.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval at which a pausing writer checks for a burst.
const BURST_CHECK: Duration = Duration::from_millis(150);

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Running writers and watches.
pub(crate) struct Clients {
    api: Arc<Api>,
    /// The revision before the first write.
    pub(crate) first_revision: u64,
    pace: Arc<Pace>,
    /// The last revision, as soon as it is known; until then `u64::MAX`.
    last: Arc<AtomicU64>,
    writers: Vec<JoinHandle<()>>,
    watches: Vec<JoinHandle<Vec<Event>>>,
}

/// The speed of the writers.
struct Pace {
    pause_max: Duration,
    /// The moment until which they write without pauses.
    burst_end: Mutex<Instant>,
    is_stopped: AtomicBool,
}

fn parse_event(object: &Value) -> Option<Event> {
    let value = object["data"]["value"].as_str()?.parse().ok()?;
    Some(Event { revision: revision(object), key: object["metadata"]["name"].as_str()?.to_owned(), value })
}

impl Clients {
    pub(crate) async fn start(api: &Arc<Api>, history: &Arc<History>, load: Load, seed: u64) -> Self {
        let first_revision = revision(&api.get(MAPS).await);
        let burst_end = Mutex::new(Instant::now());
        let pace = Arc::new(Pace { pause_max: load.write_pause_max, burst_end, is_stopped: AtomicBool::new(false) });
        let last = Arc::new(AtomicU64::new(u64::MAX));

        let writers = (0..WRITERS).map(|nth| {
            let random = Random::seeded(seed ^ (nth as u64 + 1) << 32);
            let writer = Writer { nth, api: Arc::clone(api), history: Arc::clone(history), random, value: 0 };
            tokio::spawn(writer.work(Arc::clone(&pace)))
        });
        let watches = (0..WATCHES).map(|nth| {
            let (api, last) = (Arc::clone(api), Arc::clone(&last));
            tokio::spawn(async move { api.watch(MAPS, nth.., first_revision, &last, parse_event).await })
        });
        let (writers, watches) = (writers.collect(), watches.collect());
        Self { api: Arc::clone(api), first_revision, pace, last, writers, watches }
    }

    /// Lets the writers work without pauses for that long, so that a fault hits requests in progress.
    pub(crate) fn burst(&self, length: Duration) {
        *self.pace.burst_end.lock().unwrap() = Instant::now() + length;
    }

    /// Stops the writers and waits until the watches have all events. Returns the events of each watch, and the history that
    /// each member reports.
    pub(crate) async fn finish(self) -> (Vec<Vec<Event>>, Vec<Vec<Event>>) {
        self.pace.is_stopped.store(true, Ordering::Release);
        self.burst(LIMIT);
        for writer in self.writers {
            writer.await.unwrap();
        }
        let newest = self.api.newest_revision(MAPS).await;
        self.last.store(newest, Ordering::Release);

        let mut seen = Vec::new();
        for watch in self.watches {
            let mut events = tokio::time::timeout(LIMIT, watch).await.expect("a watch lacks the last event").unwrap();
            // A write whose client has given up can still be applied.
            events.retain(|event| event.revision <= newest);
            seen.push(events);
        }
        let mut histories = Vec::new();
        for member in 0..self.api.len() {
            histories.push(self.api.replay(MAPS, member, self.first_revision, newest, parse_event).await);
        }
        (seen, histories)
    }
}

struct Writer {
    nth: usize,
    api: Arc<Api>,
    history: Arc<History>,
    random: Random,
    /// The last value that it tried to write.
    value: u64,
}

impl Writer {
    async fn work(mut self, pace: Arc<Pace>) {
        let mut known: Vec<Option<u64>> = vec![None; usize::try_from(KEYS).unwrap()];
        while !pace.is_stopped.load(Ordering::Acquire) {
            let key = usize::try_from(self.random.below(KEYS)).unwrap();
            let name = format!("map-{}-{key}", self.nth);
            if known[key].is_none() || self.random.below(4) == 0 {
                known[key] = self.read(&name).await.or(known[key]);
            }
            known[key] = self.write(&name, known[key]).await;

            let next = Instant::now() + self.random.between(Duration::ZERO, pace.pause_max);
            let is_pausing = |now: Instant| now < next && now > *pace.burst_end.lock().unwrap();
            while is_pausing(Instant::now()) {
                tokio::time::sleep(BURST_CHECK).await;
            }
        }
    }

    /// Each member has one writer of its own, so that writes go on while the other writers wait for a silent member.
    fn member(&self) -> cli::Client {
        let random = || usize::try_from(self.random.below(self.api.len() as u64)).unwrap();
        self.api.member(if self.nth < self.api.len() { self.nth } else { random() })
    }

    /// Reads an object's revision; `None` if it does not exist or the read failed.
    async fn read(&self, name: &str) -> Option<u64> {
        let floor = self.history.floor(name);
        let request = empty_request(Method::GET, &format!("{MAPS}/{name}"), "application/json").unwrap();
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.member().json(request)).await {
            Ok(Ok(object)) => {
                self.history.read(name, floor, revision(&object));
                Some(revision(&object))
            }
            Ok(Err(error)) if error.is_not_found() => {
                self.history.read(name, floor, 0);
                None
            }
            other => self.record_failure(other).await,
        }
    }

    /// Records a failed request and waits a moment.
    async fn record_failure(
        &self,
        failure: Result<Result<Value, CommandError>, tokio::time::error::Elapsed>,
    ) -> Option<u64> {
        self.history.failed(match failure {
            Ok(Ok(response)) => panic!("not a failure: {response}"),
            Ok(Err(CommandError::Server { reason, code, .. })) => format!("{code} {reason}"),
            Ok(Err(_)) => "no connection".to_owned(),
            Err(_) => "timeout".to_owned(),
        });
        tokio::time::sleep(Duration::from_millis(100)).await;
        None
    }

    /// Writes a new value over a revision, or creates the object. Returns the new revision if it is known.
    async fn write(&mut self, name: &str, previous: Option<u64>) -> Option<u64> {
        self.value += 1;
        let mut object = json!({"metadata": {"name": name}, "data": {"value": self.value.to_string()}});
        let request = match previous {
            None => json_request(Method::POST, MAPS, "application/json", &object),
            Some(previous) => {
                object["metadata"]["resourceVersion"] = previous.to_string().into();
                json_request(Method::PUT, &format!("{MAPS}/{name}"), "application/json", &object)
            }
        };
        let sent = Instant::now();
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.member().json(request.unwrap())).await {
            Ok(Ok(object)) => {
                let event = parse_event(&object).unwrap();
                let revision = event.revision;
                self.history.committed(revision, sent..Instant::now());
                self.history.acknowledged(event);
                Some(revision)
            }
            // An earlier write, whose response was lost, was applied.
            Ok(Err(CommandError::Server { code: 409, .. })) => None,
            other => self.record_failure(other).await,
        }
    }
}
