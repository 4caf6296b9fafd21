//! Connections to all members, which follow the members to new addresses.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api_client::{empty_request, json_request};
use cli::arguments::Target;
use cli::{Client, CommandError};
use futures::{AsyncBufReadExt, StreamExt};
use http::Method;
use serde_json::Value;

use crate::support::control_plane::Member;
use crate::support::wait::LIMIT;

const JSON: &str = "application/json";
/// Time without a response or an event after which a client goes on with another member.
const SILENCE: Duration = Duration::from_secs(4);
/// Time that each revision adds to the limit for reading a history, which is large after a long run.
const REPLAY_TIME: Duration = Duration::from_millis(20);
/// Pause before the next attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A client for each member.
pub(crate) struct Api(Mutex<Vec<Client>>);

pub(crate) fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

pub(crate) fn is_deleted(response: &Result<Value, CommandError>) -> bool {
    response.as_ref().err().is_none_or(CommandError::is_not_found)
}

async fn connect(member: &Member) -> Client {
    cli::connect(&Target { kubeconfig: Some(member.kubeconfig()), namespace: None }, None).await.unwrap()
}

impl Api {
    pub(crate) async fn connect(members: &[Member]) -> Self {
        Self(Mutex::new(futures::future::join_all(members.iter().map(connect)).await))
    }

    /// Reads the kubeconfig of a member again.
    pub(crate) async fn reconnect(&self, nth: usize, member: &Member) {
        let client = connect(member).await;
        self.0.lock().unwrap()[nth] = client;
    }

    /// Number of members.
    pub(crate) fn len(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    /// The client of a member. Numbers wrap around.
    pub(crate) fn member(&self, nth: usize) -> Client {
        let clients = self.0.lock().unwrap();
        clients[nth % clients.len()].clone()
    }

    /// Sends a request to a member, with a body unless that is null.
    pub(crate) async fn send(
        &self,
        nth: usize,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, CommandError> {
        let request =
            if body.is_null() { empty_request(method, path, JSON) } else { json_request(method, path, JSON, body) };
        let response = tokio::time::timeout(SILENCE, self.member(nth).json(request.unwrap())).await;
        response.unwrap_or_else(|_| Err(CommandError::Unreachable("timeout".to_owned())))
    }

    /// Reads from one member after another, until an object exists and satisfies a condition.
    pub(crate) async fn wait_for(&self, path: &str, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let read = |nth| self.send(nth, Method::GET, path, &Value::Null);
        retry(&format!("{path} {what}"), read, |response| response.as_ref().is_ok_and(&condition)).await.unwrap()
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        self.wait_for(path, "is readable", |_| true).await
    }

    /// Deletes an object, if it exists.
    pub(crate) async fn delete(&self, path: &str) {
        let delete = |nth| self.send(nth, Method::DELETE, path, &Value::Null);
        retry(&format!("{path} is deleted"), delete, is_deleted).await.ok();
    }

    /// Revision of the last change of any object in a collection.
    pub(crate) async fn newest_revision(&self, collection: &str) -> u64 {
        self.get(collection).await["items"].as_array().unwrap().iter().map(revision).max().unwrap()
    }

    /// Reads the changes of a collection after the revision `at` and up to `last` from the history of one member.
    pub(crate) async fn replay<T>(
        &self,
        collection: &str,
        member: usize,
        at: u64,
        last: u64,
        parse: impl Fn(&Value) -> Option<T>,
    ) -> Vec<T> {
        let limit = LIMIT + REPLAY_TIME * u32::try_from(last.saturating_sub(at)).unwrap();
        let last = AtomicU64::new(last);
        let events = self.watch(collection, std::iter::repeat(member), at, &last, parse);
        tokio::time::timeout(limit, events).await.expect("a member did not send its history")
    }

    /// Watches a collection from the revision `at` to `last`. After each interruption, it goes on with the next of `members`.
    pub(crate) async fn watch<T>(
        &self,
        collection: &str,
        mut members: impl Iterator<Item = usize>,
        mut at: u64,
        last: &AtomicU64,
        parse: impl Fn(&Value) -> Option<T>,
    ) -> Vec<T> {
        let mut seen = Vec::new();
        while at < last.load(Ordering::Acquire) {
            let path = format!("{collection}?watch=1&resourceVersion={at}");
            let (member, request) = (self.member(members.next().unwrap()), empty_request(Method::GET, &path, JSON));
            let Ok(Ok(stream)) = tokio::time::timeout(SILENCE, member.stream(request.unwrap())).await else {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            };

            let mut lines = Box::pin(stream).lines();
            while at < last.load(Ordering::Acquire) {
                let Ok(Some(Ok(line))) = tokio::time::timeout(SILENCE, lines.next()).await else { break };
                // A killed member may have sent only a part of the line.
                let Ok(event) = serde_json::from_str::<Value>(&line) else { break };
                assert_ne!(event["type"], "ERROR", "the watch from revision {at} was refused: {event}");
                at = revision(&event["object"]);
                seen.extend(parse(&event["object"]));
            }
        }
        seen
    }
}

/// Repeats a request until its response satisfies a condition. The request gets the number of the attempt.
pub(crate) async fn retry<F: Future<Output = Result<Value, CommandError>>>(
    what: &str,
    request: impl Fn(usize) -> F,
    condition: impl Fn(&Result<Value, CommandError>) -> bool,
) -> Result<Value, CommandError> {
    let mut left = LIMIT;
    let mut attempt = 0;
    loop {
        let started = Instant::now();
        let response = request(attempt).await;
        if condition(&response) {
            return response;
        }
        let describe = || response.as_ref().map_or_else(ToString::to_string, ToString::to_string);
        assert!(!left.is_zero(), "waited {LIMIT:?} until {what}; the last response was {}", describe());

        tokio::time::sleep(RETRY_PAUSE).await;
        // A longer time means that the whole machine was paused.
        left = left.saturating_sub(started.elapsed().min(SILENCE + RETRY_PAUSE));
        attempt += 1;
    }
}
