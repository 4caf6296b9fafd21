//! A chat server: it sends each WebSocket message to all clients. One thread serves them all.

mod socket;

use std::error::Error;
use std::io::ErrorKind;
use std::rc::Rc;

use tungstenite::handshake::server::NoCallback;
use tungstenite::handshake::{HandshakeError, MidHandshake};
use tungstenite::protocol::WebSocketConfig;
use tungstenite::{Message, ServerHandshake, WebSocket};
use wasip2::clocks::monotonic_clock::{self, Instant};
use wasip2::io::poll::{Pollable, poll};

use socket::{Connection, Stream};

/// The `containerPort` of the manifest.
const PORT: u16 = 8080;
/// Further clients wait until one has left.
const MAX_CLIENTS: usize = 1000;
const MAX_MESSAGE_BYTES: usize = 16 << 10;
/// A client that falls further behind is disconnected.
const MAX_UNSENT_BYTES: usize = 64 << 10;
const READ_BYTES: usize = 4 << 10;
const HANDSHAKE_NANOSECONDS: u64 = 10_000_000_000;

type Handshake = ServerHandshake<Stream, NoCallback>;

struct Client {
    connection: Rc<Connection>,
    state: State,
}

enum State {
    /// The handshake is in progress, and must end before the instant.
    Opening(MidHandshake<Handshake>, Instant),
    Open(WebSocket<Stream>),
}

fn main() -> Result<(), Box<dyn Error>> {
    let listener = socket::listen(PORT)?;
    let acceptable = listener.subscribe();
    println!("listening on port {PORT}");

    let mut clients: Vec<Client> = Vec::new();
    loop {
        wait(&acceptable, &clients);
        let accepted = std::iter::from_fn(|| Connection::accept(&listener)).take(MAX_CLIENTS - clients.len());
        clients.extend(accepted.map(Client::new));

        let mut messages = Vec::new();
        clients = clients.into_iter().filter_map(|client| client.receive(&mut messages)).collect();
        clients.retain_mut(|client| client.send(&messages));
    }
}

/// Waits until there is something to do, and marks the connections that have data.
fn wait(acceptable: &Pollable, clients: &[Client]) {
    let timeout = clients.iter().filter_map(Client::deadline).min().map(monotonic_clock::subscribe_instant);
    let connections = || clients.iter().map(|client| &client.connection);

    let mut events: Vec<&Pollable> = connections().map(|connection| &connection.readable).collect();
    events.extend(connections().filter(|connection| connection.is_full.get()).map(|connection| &connection.writable));
    events.extend((clients.len() < MAX_CLIENTS).then_some(acceptable));
    events.extend(&timeout);

    for client in poll(&events).into_iter().filter_map(|index| clients.get(index as usize)) {
        client.connection.may_read.set(true);
    }
}

impl Client {
    fn new(connection: Connection) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .write_buffer_size(0)
            .max_write_buffer_size(MAX_UNSENT_BYTES)
            .max_frame_size(Some(MAX_MESSAGE_BYTES))
            .max_message_size(Some(MAX_MESSAGE_BYTES));
        let connection = Rc::new(connection);
        let handshake = Handshake::start(Stream(Rc::clone(&connection)), NoCallback, Some(config));
        Self { connection, state: State::Opening(handshake, monotonic_clock::now() + HANDSHAKE_NANOSECONDS) }
    }

    fn deadline(&self) -> Option<Instant> {
        match self.state {
            State::Opening(_, deadline) => Some(deadline),
            State::Open(_) => None,
        }
    }

    /// Continues the handshake, or collects the messages that have arrived. Returns `None` if the client has left.
    fn receive(self, messages: &mut Vec<Message>) -> Option<Self> {
        let state = match self.state {
            State::Opening(handshake, deadline) => match handshake.handshake() {
                Ok(socket) => State::Open(socket),
                Err(HandshakeError::Interrupted(handshake)) if monotonic_clock::now() < deadline => {
                    State::Opening(handshake, deadline)
                }
                Err(_) => return None,
            },
            State::Open(mut socket) => loop {
                match socket.read() {
                    Ok(message @ (Message::Text(_) | Message::Binary(_))) => messages.push(message),
                    // tungstenite responds to ping and close frames itself.
                    Ok(_) => {}
                    Err(error) if would_block(&error) => break State::Open(socket),
                    Err(_) => return None,
                }
            },
        };
        Some(Self { connection: self.connection, state })
    }

    /// Sends messages, and what is left of earlier ones. Returns whether the client stays.
    fn send(&mut self, messages: &[Message]) -> bool {
        let State::Open(socket) = &mut self.state else { return true };
        let is_queued = |result: tungstenite::Result<()>| result.err().is_none_or(|error| would_block(&error));
        let has_unsent = self.connection.is_full.get();
        messages.iter().all(|message| is_queued(socket.send(message.clone())))
            && (!has_unsent || is_queued(socket.flush()))
    }
}

fn would_block(error: &tungstenite::Error) -> bool {
    matches!(error, tungstenite::Error::Io(error) if error.kind() == ErrorKind::WouldBlock)
}
