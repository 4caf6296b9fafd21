//! Load by a number of connections, each with one request in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use http::StatusCode;
use http_body_util::BodyExt;

use super::target::{Http1Connection, Request, Target};

/// Measurements of a load.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// Times from sending each request to the end of its response.
    pub(crate) times: Vec<Duration>,
    /// Time from the first request to the last response.
    pub(crate) took: Duration,
    /// Bytes of all response bodies.
    pub(crate) bytes: usize,
}

/// Sends requests, which `make` returns by their number, over connections that are opened before the measurement.
pub(crate) async fn drive(
    target: &Target,
    connections: usize,
    requests: usize,
    make: impl Fn(usize) -> anyhow::Result<Request> + Send + Sync + 'static,
) -> anyhow::Result<Outcome> {
    let mut open = Vec::new();
    for _ in 0..connections {
        open.push(target.connect_http1().await?);
    }
    let (next, make) = (Arc::new(AtomicUsize::new(0)), Arc::new(make));
    let started = Instant::now();
    let loops: Vec<_> = open
        .into_iter()
        .map(|mut connection| {
            let (next, make) = (Arc::clone(&next), Arc::clone(&make));
            tokio::spawn(async move {
                let mut outcome = Outcome::default();
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= requests {
                        return anyhow::Ok(outcome);
                    }
                    let (time, bytes) = send(&mut connection, make(number)?).await?;
                    outcome.times.push(time);
                    outcome.bytes += bytes.len();
                }
            })
        })
        .collect();
    let mut all = Outcome::default();
    for task in loops {
        let outcome = task.await.context("a loop of requests panicked")??;
        all.times.extend(outcome.times);
        all.bytes += outcome.bytes;
    }
    all.took = started.elapsed();
    Ok(all)
}

/// Sends a request; returns the time until the end of its response, and the body.
pub(crate) async fn send(
    connection: &mut Http1Connection,
    request: Request,
) -> anyhow::Result<(Duration, bytes::Bytes)> {
    let description = format!("{} {}", request.method(), request.uri().path());
    let (status, time, body) = exchange(connection, request).await.with_context(|| description.clone())?;
    anyhow::ensure!(status.is_success(), "{description}: {status} {}", String::from_utf8_lossy(&body));
    Ok((time, body))
}

/// Sends a request; returns the status, the time until the end of the response, and the body.
pub(crate) async fn exchange(
    connection: &mut Http1Connection,
    request: Request,
) -> anyhow::Result<(StatusCode, Duration, bytes::Bytes)> {
    let started = Instant::now();
    connection.ready().await?;
    let response = connection.send_request(request).await?;
    let status = response.status();
    let body = response.into_body().collect().await?.to_bytes();
    Ok((status, started.elapsed(), body))
}
