//! A client that publishes messages with MQTT 3.1.1.
//!
//! A broker allows one connection for each client ID, so all instances of a container share the connection to an address.

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

pub use rumqttc::QoS;
use rumqttc::{AsyncClient, ConnectionError, EventLoop, MqttOptions, PublishOptions, ValidatedTopic};
use tokio_util::sync::CancellationToken;

use crate::config::Confidential;
use crate::connection_slot::{Connected, ConnectionSlot};
use crate::messaging::{MAX_BODY, check_size};
use crate::network::{Transport, start_tls};
use crate::server_url::{Schemes, ServerUrl};
use crate::{Error, Network, OPERATION_TIMEOUT, Result, with_timeout};

const PLAIN: Schemes =
    Schemes { protocol: "MQTT", plain: &["mqtt", "tcp"], tls: &["mqtts", "ssl"], default_port: 1883 };
const TLS: Schemes = Schemes { default_port: 8883, ..PLAIN };

/// Options that only tune the client library of Spin, or concern subscriptions.
const IGNORED_OPTIONS: [&str; 8] = [
    "clean_session",
    "inflight_num",
    "keep_alive_secs",
    "max_incoming_packet_size_bytes",
    "max_outgoing_packet_size_bytes",
    "max_request_batch_num",
    "pending_throttle_usecs",
    "request_channel_capacity_num",
];

/// Maximum number of addresses that a container uses at once.
const MAX_CLIENTS: usize = 32;

/// Maximum number of a connection's messages that wait to be sent, and of those that wait for an acknowledgement.
const MAX_PENDING: u16 = 8;

/// Maximum length of a string in the protocol, in bytes.
const MAX_STRING: usize = u16::MAX as usize;

/// Maximum size of a packet from the broker, which sends only acknowledgements, and of one to it.
const MAX_INCOMING: usize = 1 << 10;
const MAX_OUTGOING: usize = MAX_BODY + 2 * MAX_STRING;

/// A broker with the credentials and options for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    scheme: String,
    url: ServerUrl,
    client_id: Option<String>,
    keep_alive_seconds: u16,
}

impl Address {
    /// Parses `mqtt://HOST[:PORT][?client_id=ID]`, or the same with `mqtts`. Credentials replace those of the URL.
    ///
    /// # Errors
    /// The URL is invalid, or has an option that is not supported.
    pub fn parse(text: &str, username: String, password: String, keep_alive_seconds: u64) -> Result<Self> {
        if text.len().max(username.len()).max(password.len()) > MAX_STRING {
            return Err(PLAIN.invalid("it is too long, or its credentials are"));
        }

        let scheme = text.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let mut url = ServerUrl::parse(text, if TLS.tls.contains(&scheme.as_str()) { &TLS } else { &PLAIN })?;
        let given = |text: String| (!text.is_empty()).then_some(Confidential(text));
        url.username = given(username).or(url.username);
        url.password = given(password).or(url.password);

        let mut client_id = None;
        for (name, value) in &url.options {
            if name == "client_id" {
                client_id = Some(value.0.clone());
            } else if !IGNORED_OPTIONS.contains(&name.as_str()) {
                return Err(PLAIN.invalid(&format!("the option {name:?} is not supported")));
            }
        }
        Ok(Self { scheme, url, client_id, keep_alive_seconds: keep_alive_seconds.try_into().unwrap_or(u16::MAX) })
    }

    /// Returns the scheme, the host and the port, as grants name them.
    #[must_use]
    pub fn server(&self) -> (&str, String, u16) {
        (&self.scheme, self.url.bracketed_host(), self.url.port)
    }

    fn options(&self, network: Arc<dyn Network>) -> MqttOptions {
        let client_id = self.client_id.clone().unwrap_or_else(|| format!("bireme{:016x}", rand::random::<u64>()));
        let mut options = MqttOptions::new(client_id, (self.url.host.clone(), self.url.port));
        options
            .set_keep_alive(self.keep_alive_seconds)
            .set_inflight(MAX_PENDING)
            .set_max_packet_size(MAX_INCOMING, MAX_OUTGOING);

        match [&self.url.username, &self.url.password].map(|text| text.as_ref().map(|text| text.0.clone())) {
            [username, Some(password)] => options.set_credentials(username.unwrap_or_default(), password),
            [Some(username), None] => options.set_username(username),
            [None, None] => &mut options,
        };

        let url = self.url.clone();
        options.set_socket_connector(move |_, _| open_socket(Arc::clone(&network), url.clone()));
        options
    }
}

async fn open_socket(network: Arc<dyn Network>, url: ServerUrl) -> io::Result<Box<dyn Transport>> {
    let socket: Box<dyn Transport> = Box::new(network.connect(&url.host, url.port).await?);
    if url.tls { start_tls(socket, &url.host, network.tls().await?).await } else { Ok(socket) }
}

/// The clients of a container, oldest first.
#[derive(Default)]
pub(crate) struct Clients(Mutex<Vec<Arc<Client>>>);

impl Clients {
    /// Returns the client of an address; `None` if [`MAX_CLIENTS`] others are in use.
    pub(crate) fn get(&self, address: Address, network: &Arc<dyn Network>) -> Option<Arc<Client>> {
        let mut clients = self.0.lock();
        if let Some(client) = clients.iter().find(|client| client.address == address) {
            return Some(Arc::clone(client));
        }

        if clients.len() >= MAX_CLIENTS {
            let unused = clients.iter().position(|client| Arc::strong_count(client) == 1)?;
            clients.remove(unused);
        }
        clients.push(Arc::new(Client { address, network: Arc::clone(network), connection: ConnectionSlot::default() }));
        clients.last().cloned()
    }
}

/// The client of one address. It connects on first use, and again after the connection was lost.
pub struct Client {
    address: Address,
    network: Arc<dyn Network>,
    connection: ConnectionSlot<Connection>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Client {
    /// Sends a message, and waits for the acknowledgements that `qos` requires.
    ///
    /// # Errors
    /// The topic or the size is invalid, or the broker is unavailable.
    pub async fn publish(&self, topic: String, payload: Vec<u8>, qos: QoS) -> Result<()> {
        // An invalid message must not close the connection that other instances use.
        check_size(&payload, MAX_BODY)?;
        let is_valid = topic.len() <= MAX_STRING && !topic.contains(char::is_control);
        let invalid = || {
            Error::InvalidArgument(
                "the topic is empty or too long, or contains a wildcard or a control character".to_owned(),
            )
        };
        let topic = ValidatedTopic::new(topic).ok().filter(|_| is_valid).ok_or_else(invalid)?;

        let server = &self.address.url.name;
        let connection = with_timeout(server, self.connection.get(|| Box::pin(self.connect()))).await?;
        let delivery = async {
            let notice = connection.client.publish_tracked(topic, payload, PublishOptions::new(qos)).await.ok()?;
            notice.wait_completion_async().await.ok()
        };

        match tokio::time::timeout(OPERATION_TIMEOUT, connection.closed.run_until_cancelled(delivery)).await {
            Ok(Some(Some(()))) => Ok(()),
            Ok(_) => {
                let cause = connection
                    .failure
                    .get()
                    .map_or_else(|| "the connection was closed".to_owned(), ToString::to_string);
                Err(Error::unavailable(server, cause))
            }
            Err(_) => {
                connection.closed.cancel();
                Err(Error::Timeout(server.clone()))
            }
        }
    }

    async fn connect(&self) -> Result<Connection> {
        let server = &self.address.url.name;
        let builder =
            AsyncClient::builder(self.address.options(Arc::clone(&self.network))).capacity(MAX_PENDING.into());
        let (client, mut events) = builder.try_build().map_err(|error| Error::unavailable(server, error))?;
        events.network_options.set_connection_timeout(OPERATION_TIMEOUT.as_secs());

        // The first event is the broker's response to the login.
        Box::pin(events.poll()).await.map_err(|error| Error::unavailable(server, error))?;

        let connection = Connection { client, closed: CancellationToken::new(), failure: Arc::default() };
        tokio::spawn(drive(events, connection.closed.clone(), Arc::clone(&connection.failure)));
        Ok(connection)
    }
}

struct Connection {
    client: AsyncClient,
    closed: CancellationToken,
    failure: Arc<OnceLock<ConnectionError>>,
}

impl Connected for Connection {
    fn is_lost(&self) -> bool {
        self.closed.is_cancelled()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

/// Reads and writes the socket until the first error, after which the library would reconnect without a limit.
async fn drive(mut events: EventLoop, closed: CancellationToken, failure: Arc<OnceLock<ConnectionError>>) {
    while let Some(event) = closed.run_until_cancelled(Box::pin(events.poll())).await {
        if let Err(error) = event {
            failure.get_or_init(|| error);
            closed.cancel();
        }
    }
}
