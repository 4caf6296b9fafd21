//! Load from clients that each send one request after another.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use tonic::Status;
use tonic::transport::Channel;

use super::cluster::{Cluster, ResourceUsage};
use super::wire::{self, Operation, Put, Range, RangeResponse, RequestOp, Txn, WriteResponse};

/// Maximum number of connections; clients share them.
const CONNECTIONS_MAX: usize = 4;
/// Number of keys per client.
const KEYS: usize = 100;
/// Length of a value, in bytes.
const VALUE: usize = 1_000;
/// Objects per transaction when many are written: etcd's limit for operations in one transaction.
const TRANSACTION_WRITES: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Write,
    Read,
}

/// Result of one run.
#[derive(Clone, Debug)]
pub(crate) struct LoadResult {
    pub(crate) latencies: Vec<Duration>,
    pub(crate) duration: Duration,
    pub(crate) usage: ResourceUsage,
}

/// Lets clients send requests to the leader for the given time.
pub(crate) async fn run(
    cluster: &Cluster,
    kind: RequestKind,
    clients: usize,
    time: Duration,
) -> anyhow::Result<LoadResult> {
    let leader = &cluster.members[cluster.leader().await?];
    let channels: Vec<Channel> = (0..clients.min(CONNECTIONS_MAX)).map(|_| leader.endpoint.connect_lazy()).collect();
    // Open the connections and create the keys before anything is measured.
    try_join_all(channels.iter().map(|channel| send_request(channel, RequestKind::Write, 0, 0))).await?;
    let before = cluster.resource_usage()?;
    let started = Instant::now();
    let tasks = (0..clients).map(|client| {
        let channel = channels[client % channels.len()].clone();
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            while started.elapsed() < time {
                let sent = Instant::now();
                send_request(&channel, kind, client, latencies.len()).await?;
                latencies.push(sent.elapsed());
            }
            Ok::<_, Status>(latencies)
        })
    });
    let latencies = try_join_all(tasks).await?.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    let duration = started.elapsed();
    let after = cluster.resource_usage()?;
    let usage = ResourceUsage { cpu: after.cpu - before.cpu, written: after.written - before.written };
    Ok(LoadResult { latencies, duration, usage })
}

async fn send_request(channel: &Channel, kind: RequestKind, client: usize, nth: usize) -> Result<(), Status> {
    let key = Bytes::from(format!("c{client}-{}", nth % KEYS));
    match kind {
        RequestKind::Write => put(channel, key, VALUE).await.map(|_| ()),
        RequestKind::Read => wire::call::<_, RangeResponse>(channel, wire::RANGE, Range { key }).await.map(|_| ()),
    }
}

pub(crate) async fn put(channel: &Channel, key: Bytes, length: usize) -> Result<WriteResponse, Status> {
    wire::call(channel, wire::PUT, Put { key, value: vec![b'x'; length].into() }).await
}

/// Writes many objects with values of the given length, as fast as possible.
pub(crate) async fn fill(channel: &Channel, objects: usize, length: usize) -> anyhow::Result<()> {
    const WRITERS: usize = 8;
    let value = Bytes::from(vec![b'x'; length]);
    let writers = (0..WRITERS).map(|writer| {
        let value = value.clone();
        async move {
            for first in (writer * TRANSACTION_WRITES..objects).step_by(WRITERS * TRANSACTION_WRITES) {
                let names = first..objects.min(first + TRANSACTION_WRITES);
                let put = |nth| Put { key: format!("o{nth:08}").into(), value: value.clone() };
                let success = names.map(|nth| RequestOp { operation: Some(Operation::Put(put(nth))) }).collect();
                wire::call::<_, WriteResponse>(channel, wire::TXN, Txn { success }).await?;
            }
            Ok::<_, Status>(())
        }
    });
    try_join_all(writers).await?;
    Ok(())
}
