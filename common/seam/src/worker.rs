//! Workers for blocking work, such as syncing a disk, outside the async threads.
//!
//! A worker has one queue. Everything queued while it was busy is handled as one batch: the natural place for a group
//! commit.

use std::io;

use tokio::sync::{mpsc, watch};

use crate::clock::Clock;

/// The worker has ended and accepts no more work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the worker has ended")]
pub struct WorkerEnded;

/// Handle to a worker. When all handles are dropped, the worker handles what is queued and ends.
#[derive(Debug)]
pub struct Worker<T> {
    queue: mpsc::Sender<T>,
    ended: watch::Receiver<()>,
}

impl<T> Clone for Worker<T> {
    fn clone(&self) -> Self {
        Self { queue: self.queue.clone(), ended: self.ended.clone() }
    }
}

impl<T> Worker<T> {
    /// Queues one item; waits while the queue is full.
    ///
    /// # Errors
    /// When the worker has ended.
    pub async fn send(&self, work: T) -> Result<(), WorkerEnded> {
        self.queue.send(work).await.map_err(|_| WorkerEnded)
    }

    /// Queues one item without waiting.
    ///
    /// # Errors
    /// Returns the item if the queue is full or the worker has ended.
    pub fn try_send(&self, work: T) -> Result<(), T> {
        self.queue.try_send(work).map_err(|error| match error {
            mpsc::error::TrySendError::Full(work) | mpsc::error::TrySendError::Closed(work) => work,
        })
    }

    /// Waits for the worker's end without keeping it alive. Everything the worker held is dropped by then.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<T> {
        let mut ended = self.ended.clone();
        async move { while ended.changed().await.is_ok() {} }
    }

    /// Drops this handle and waits until the worker has ended, which happens once no other handle is left.
    pub async fn finish(self) {
        let ended = self.ended();
        drop(self);
        ended.await;
    }
}

pub(crate) fn start<T, F>(clock: &Clock, name: &'static str, queue_max: usize, mut handle: F) -> io::Result<Worker<T>>
where
    T: Send + 'static,
    F: FnMut(Vec<T>) + Send + 'static,
{
    let (queue, mut waiting) = mpsc::channel(queue_max);
    let (guard, ended) = watch::channel(());
    match clock {
        Clock::Real { .. } | Clock::Adjustable { .. } => {
            let run = move || {
                while let Some(first) = waiting.blocking_recv() {
                    handle(batch(first, &mut waiting));
                }
                drop(handle);
                drop(guard);
            };
            drop(std::thread::Builder::new().name(name.to_owned()).spawn(run)?);
        }
        Clock::Simulated(executor) => {
            let host = executor.clone();
            executor.spawn(async move {
                while let Some(first) = waiting.recv().await {
                    host.simulate_blocking_work().await;
                    handle(batch(first, &mut waiting));
                }
                drop(handle);
                drop(guard);
            });
        }
    }
    Ok(Worker { queue, ended })
}

/// The first item and everything queued behind it, up to the length of the queue.
fn batch<T>(first: T, waiting: &mut mpsc::Receiver<T>) -> Vec<T> {
    let mut batch = vec![first];
    let max = waiting.max_capacity();
    while let Some(next) = (batch.len() < max).then(|| waiting.try_recv().ok()).flatten() {
        batch.push(next);
    }
    batch
}
