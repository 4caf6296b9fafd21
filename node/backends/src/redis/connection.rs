//! One connection to a Redis server.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, RedisConnectionInfo, Value};
use rustls::pki_types::ServerName;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::RedisClient;
use super::limited_stream::{LimitedStream, ReplySize, Transport};
use crate::connection_slot::Connected;
use crate::{Error, Result};

/// A connection on which commands are pipelined.
pub(super) struct Connection {
    commands: MultiplexedConnection,
    /// Reads and writes the stream, until it is closed.
    driver: AbortOnDropHandle<()>,
    reply_size: ReplySize,
    has_failed: AtomicBool,
}

impl Connected for Connection {
    fn is_lost(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed) || self.driver.is_finished()
    }
}

impl Connection {
    /// Connects, authenticates and selects the database.
    pub(super) async fn open(client: &RedisClient) -> Result<Self> {
        let stream = client.open_stream().await?;
        let reply_size = stream.reply_size.clone();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let connected = MultiplexedConnection::new_with_config(&client.handshake(), stream, config).await;
        let (commands, driver) = connected.map_err(|error| Error::unavailable(client.name(), error))?;
        let driver = AbortOnDropHandle::new(tokio::spawn(driver));
        Ok(Self { commands, driver, reply_size, has_failed: AtomicBool::new(false) })
    }

    /// Runs a command. After a timeout the connection counts as lost: its peer may be gone without a trace.
    pub(super) async fn send(&self, server: &str, command: &Cmd, deadline: Instant) -> Result<Value> {
        let mut commands = self.commands.clone();
        let error = match timeout_at(deadline, commands.send_packed_command(command)).await {
            Ok(Ok(reply)) => {
                self.reply_size.reset();
                return reply.extract_error().map_err(|error| self.refused(server, error));
            }
            Ok(Err(error)) => Error::unavailable(server, error),
            Err(_) => Error::Timeout(server.to_owned()),
        };
        self.has_failed.store(true, Ordering::Relaxed);
        Err(error)
    }

    fn refused(&self, server: &str, error: redis::RedisError) -> Error {
        // After a failover, the server's name leads to another server.
        if error.code() == Some("READONLY") {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        Error::failed(format!("run a command on {server}"), error)
    }
}

impl RedisClient {
    /// Opens a stream to the server.
    pub(super) async fn open_stream(&self) -> Result<LimitedStream> {
        let transport =
            Box::pin(self.open_transport()).await.map_err(|error| Error::unavailable(self.name(), error))?;
        Ok(LimitedStream { transport, reply_size: ReplySize::default() })
    }

    async fn open_transport(&self) -> io::Result<Box<dyn Transport>> {
        let url = &self.address.url;
        let stream = self.network.connect(&url.host, url.port).await?;
        if !url.tls {
            return Ok(Box::new(stream));
        }

        let name = ServerName::try_from(url.host.clone()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(self.network.tls().await?);
        Ok(Box::new(connector.connect(name, stream).await?))
    }

    /// Returns what a new connection sends first.
    pub(super) fn handshake(&self) -> RedisConnectionInfo {
        let mut info = RedisConnectionInfo::default().set_skip_set_lib_name().set_db(self.address.database.into());
        if let Some(username) = &self.address.url.username {
            info = info.set_username(&username.0);
        }
        if let Some(password) = &self.address.url.password {
            info = info.set_password(&password.0);
        }
        info
    }
}
