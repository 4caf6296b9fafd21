//! Messaging interfaces, and Spin's Redis and MQTT interfaces.

mod body;
mod consumer;
mod handler;
mod redis;
mod spin_cron;
mod spin_mqtt;
mod spin_redis_1;
mod spin_redis_2;
mod spin_redis_3;
mod wasmcloud_0_2;
mod wasmcloud_0_3;

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use handler::{HandlerPre, is_async_handler, is_handler};

use super::HostInterface;

pub(super) const INTERFACES: &[HostInterface] = &[
    wasmcloud_0_2::INTERFACE,
    wasmcloud_0_3::INTERFACE,
    spin_redis_1::INTERFACE,
    spin_redis_2::INTERFACE,
    spin_redis_3::INTERFACE,
    spin_mqtt::VERSION_2,
    spin_mqtt::VERSION_3,
];

/// Maximum number of bytes that the host holds for the concurrent calls of one instance.
const MAX_PENDING_BYTES: usize = 32 << 20;

/// Number of bytes that a call counts as, in addition to its arguments.
const CALL_OVERHEAD: usize = 8 << 10;

/// The messaging state of one instance.
#[derive(Default)]
pub(crate) struct MessagingState {
    /// Reply subject of the message that it handles.
    reply_to: Option<String>,
    /// One permit for each of [`MAX_PENDING_BYTES`].
    pending_bytes: Option<Arc<Semaphore>>,
}

impl MessagingState {
    /// Reserves memory for an asynchronous call; `None` if the instance has too many in progress.
    pub(super) fn reserve(&mut self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let pending = self.pending_bytes.get_or_insert_with(|| Arc::new(Semaphore::new(MAX_PENDING_BYTES)));
        Arc::clone(pending).try_acquire_many_owned(u32::try_from(bytes + CALL_OVERHEAD).ok()?).ok()
    }
}

pub(super) const NAMED: &[super::BackendInterface] = &[wasmcloud_0_2::CONSUMER, wasmcloud_0_3::CONSUMER];
