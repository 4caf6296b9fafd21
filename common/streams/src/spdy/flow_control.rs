//! Flow control.
//!
//! Kubernetes' peers (moby/spdystream) neither update SPDY windows nor respect them: they stop reading instead, and TCP
//! slows the sender down. So windows are enforced only after a peer has updated one.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::frame::Frame;

/// Initial window of each stream and of the whole connection (section 2.6.8).
const DEFAULT_WINDOW: i64 = 64 << 10;

/// Largest increase of a window in one update.
const UPDATE_MAX: u32 = u32::MAX >> 1;

/// Send windows of a connection, and the updates that the peer is owed for its own.
#[derive(Debug)]
pub(crate) struct FlowControl {
    windows: Mutex<Windows>,
    updated: Notify,
    /// Bytes by stream. They are summed instead of queued, because a peer whose update is dropped waits forever.
    owed: Mutex<BTreeMap<u32, u32>>,
    has_owed: Notify,
}

#[derive(Debug)]
struct Windows {
    enforced: bool,
    initial: i64,
    connection: i64,
    /// Remaining window of each stream that has been written to.
    streams: BTreeMap<u32, i64>,
}

impl Default for FlowControl {
    fn default() -> Self {
        let windows =
            Windows { enforced: false, initial: DEFAULT_WINDOW, connection: DEFAULT_WINDOW, streams: BTreeMap::new() };
        Self { windows: Mutex::new(windows), updated: Notify::new(), owed: Mutex::default(), has_owed: Notify::new() }
    }
}

impl FlowControl {
    fn lock(&self) -> MutexGuard<'_, Windows> {
        self.windows.lock()
    }

    /// Waits until data may be sent on a stream.
    pub(crate) async fn wait_for_window(&self, stream: u32) {
        loop {
            let updated = self.updated.notified();
            if self.lock().available(stream) > 0 {
                return;
            }
            updated.await;
        }
    }

    /// Reserves as much of `wanted` as the stream's window has left.
    pub(crate) fn take(&self, stream: u32, wanted: usize) -> usize {
        let mut windows = self.lock();
        let length = wanted.min(usize::try_from(windows.available(stream)).unwrap_or(0));
        let taken = i64::try_from(length).unwrap_or(i64::MAX);
        let initial = windows.initial;
        *windows.streams.entry(stream).or_insert(initial) -= taken;
        windows.connection -= taken;
        length
    }

    /// Enlarges the window of a stream, or of the connection if `stream` is 0.
    pub(super) fn grow_window(&self, stream: u32, delta: u32) {
        let mut windows = self.lock();
        windows.enforced = true;
        let initial = windows.initial;
        let window =
            if stream == 0 { &mut windows.connection } else { windows.streams.entry(stream).or_insert(initial) };
        *window = window.saturating_add(i64::from(delta));
        drop(windows);
        self.updated.notify_waiters();
    }

    /// Changes the initial window of all streams.
    pub(super) fn set_initial_window(&self, initial: u32) {
        let mut windows = self.lock();
        let change = i64::from(initial) - windows.initial;
        windows.enforced = true;
        windows.initial = i64::from(initial);
        windows.streams.values_mut().for_each(|window| *window = window.saturating_add(change));
        drop(windows);
        self.updated.notify_waiters();
    }

    /// Lets the peer send more on a stream, or on the connection if `stream` is 0.
    pub(crate) fn grant(&self, stream: u32, more: u32) {
        let mut owed = self.owed.lock();
        let sum = owed.entry(stream).or_default();
        *sum = sum.saturating_add(more).min(UPDATE_MAX);
        self.has_owed.notify_one();
    }

    /// Waits for the next window update to send. Cancelling it loses none.
    pub(super) async fn next_update(&self) -> Frame {
        loop {
            if let Some((stream, more)) = self.owed.lock().pop_first() {
                return Frame::WindowUpdate { stream, more };
            }
            self.has_owed.notified().await;
        }
    }

    /// Removes a stream that has ended.
    pub(super) fn remove_stream(&self, stream: u32) {
        self.lock().streams.remove(&stream);
    }
}

impl Windows {
    fn available(&self, stream: u32) -> i64 {
        let window = self.streams.get(&stream).unwrap_or(&self.initial);
        if self.enforced { self.connection.min(*window) } else { i64::MAX }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn no_update_is_lost_while_the_connection_cannot_be_written() {
        let flow = FlowControl::default();
        (0..100).for_each(|round| flow.grant(round % 2, 1000));

        let updates: Vec<_> = std::iter::from_fn(|| flow.next_update().now_or_never()).collect();
        assert_eq!(updates, [0, 1].map(|stream| Frame::WindowUpdate { stream, more: 50_000 }));
    }

    #[test]
    fn windows_are_enforced_after_the_peer_has_updated_one() {
        let flow = FlowControl::default();
        assert_eq!(flow.take(1, 100_000), 100_000);
        flow.grow_window(0, 100_000);
        assert_eq!(flow.take(1, 10), 0, "this stream is full");
        assert_eq!(flow.take(3, 100_000), 65_536, "another is not");
        assert_eq!(flow.take(5, 10), 0, "all together are");
        assert!(flow.wait_for_window(5).now_or_never().is_none());
        flow.grow_window(0, 20);
        assert!(flow.wait_for_window(5).now_or_never().is_some());
        flow.grow_window(1, 100_000);
        assert_eq!(flow.take(1, 100), 20);
        flow.set_initial_window(5);
        flow.grow_window(0, 100);
        assert_eq!(flow.take(7, 100), 5);
    }
}
