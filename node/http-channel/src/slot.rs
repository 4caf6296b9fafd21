//! The channel of a client to one server, which exists while both use it.

use std::io;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body::Body;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::connection::{Connection, ConnectionError};
use crate::exchange::Exchange;
use crate::handshake;

/// Longest wait for a connection and its handshake.
const OPEN_TIME: Duration = Duration::from_secs(5);
/// Time after the end of a channel, and after a failure to open one, in which no other is opened.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_secs(30);
/// Interval after which a channel without a new exchange is retired.
const IDLE_CHECK: Duration = Duration::from_secs(3);
/// Time after which a channel with unacknowledged data fails. Its node has probably gone.
const UNACKNOWLEDGED_TIME: Duration = Duration::from_secs(20);

/// The place for a channel. Requests use HTTP while it has none that takes them.
#[derive(Debug)]
pub struct ChannelSlot<B>(Mutex<SlotState<B>>);

#[derive(Debug)]
enum SlotState<B> {
    /// With the end of its pause.
    Empty(Option<Instant>),
    Opening,
    Open(Connection<B>),
}

impl<B> Default for ChannelSlot<B> {
    fn default() -> Self {
        Self(Mutex::new(SlotState::Empty(None)))
    }
}

impl<B: Body<Data = Bytes> + Unpin + Send + 'static> ChannelSlot<B> {
    /// Begins an exchange; `None` if the request has to use HTTP.
    pub fn begin(&self) -> Option<Exchange<B>> {
        match &*self.0.lock() {
            SlotState::Open(connection) => connection.begin_if_responsive(),
            SlotState::Empty(_) | SlotState::Opening => None,
        }
    }

    /// Whether it has no channel, and could open one.
    pub fn is_vacant(&self) -> bool {
        self.0.lock().is_vacant()
    }

    /// Makes further requests use HTTP for a while. Exchanges that have begun go on.
    pub fn retire(&self) {
        let mut state = self.0.lock();
        if matches!(*state, SlotState::Open(_)) {
            *state = SlotState::Empty(Some(Instant::now() + REOPEN_PAUSE));
        }
    }

    /// Returns the task that opens and runs a channel, if the slot [is vacant](Self::is_vacant).
    pub fn open<F: Future<Output = io::Result<TcpStream>>>(
        self: &Arc<Self>,
        connect: F,
    ) -> Option<impl Future<Output = Result<(), ConnectionError>> + use<B, F>> {
        let mut state = self.0.lock();
        state.is_vacant().then(|| {
            *state = SlotState::Opening;
            run(Arc::downgrade(self), connect)
        })
    }
}

impl<B> SlotState<B> {
    fn is_vacant(&self) -> bool {
        match self {
            Self::Empty(pause_end) => pause_end.is_none_or(|end| end <= Instant::now()),
            Self::Opening => false,
            Self::Open(connection) => !connection.is_usable(),
        }
    }
}

async fn run<B: Body<Data = Bytes> + Unpin + Send + 'static>(
    slot: Weak<ChannelSlot<B>>,
    connect: impl Future<Output = io::Result<TcpStream>>,
) -> Result<(), ConnectionError> {
    let set = |state| slot.upgrade().map(|slot| *slot.0.lock() = state);
    let opening = timeout(OPEN_TIME, async {
        let mut stream = connect.await?;
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED_TIME))?;
        handshake::connect_to_server(&mut stream).await.map(|()| stream)
    });
    let opened = opening.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let stream = opened.inspect_err(|_| _ = set(SlotState::Empty(Some(Instant::now() + FAILURE_PAUSE))))?;

    let (connection, mut driver) = Connection::to_server();
    let activity = connection.activity();
    set(SlotState::Open(connection));
    let mut running = pin!(driver.run(stream, drop));
    loop {
        tokio::select! {
            biased;
            outcome = &mut running => return outcome,
            () = sleep(IDLE_CHECK) => if !activity.retire_if_unused() { continue },
        }
        return running.await;
    }
}
