//! Connections on which guests run commands of their choice.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use redis::{Arg, Cmd, FromRedisValue};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::connection::Connection;
use super::{RedisAddress, RedisClient};
use crate::connection_slot::ConnectionSlot;
use crate::{Error, Network, OPERATION_TIMEOUT, with_timeout};

/// Maximum number of addresses to which the sessions of a container stay connected.
const MAX_SERVERS: usize = 32;

/// Maximum number of sessions of a container that have their own connection.
const MAX_DEDICATED_CONNECTIONS: usize = 128;

/// Common commands that neither block a connection nor change its state.
const STATELESS_COMMANDS: &str = "APPEND DECR DECRBY DEL EVAL EVALSHA EXISTS EXPIRE EXPIREAT GET GETDEL GETEX GETRANGE \
    GETSET HDEL HEXISTS HGET HGETALL HINCRBY HKEYS HLEN HMGET HMSET HSCAN HSET HSETNX HVALS INCR INCRBY INCRBYFLOAT \
    KEYS LINDEX LLEN LMOVE LPOP LPUSH LRANGE LREM LSET LTRIM MGET MSET PERSIST PEXPIRE PFADD PFCOUNT PING PSETEX PTTL \
    PUBLISH RPOP RPUSH SADD SCAN SCARD SET SETEX SETNX SISMEMBER SMEMBERS SPOP SREM SSCAN STRLEN TTL TYPE UNLINK XACK \
    XADD XLEN XRANGE ZADD ZCARD ZCOUNT ZINCRBY ZRANGE ZRANGEBYSCORE ZRANK ZREM ZREMRANGEBYSCORE ZREVRANGE ZSCORE";

/// Reason why an operation of a [`RedisSession`] failed.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The container has reached its limit of connections.
    #[error("the container has too many connections to Redis")]
    TooManyConnections,
    /// The reply does not have the expected type.
    #[error("the reply of Redis has an unexpected type")]
    UnexpectedType,
    /// The server cannot be reached, or refused the command.
    #[error(transparent)]
    Server(#[from] Error),
}

/// The Redis clients of a container, one for each address.
pub(crate) struct RedisServers {
    clients: Mutex<Vec<Arc<RedisClient>>>,
    dedicated_connections: Arc<Semaphore>,
}

impl Default for RedisServers {
    fn default() -> Self {
        Self { clients: Mutex::default(), dedicated_connections: Arc::new(Semaphore::new(MAX_DEDICATED_CONNECTIONS)) }
    }
}

impl RedisServers {
    /// Returns the client of an address. It connects on first use.
    pub(crate) fn client(&self, address: RedisAddress, network: &Arc<dyn Network>) -> Arc<RedisClient> {
        let mut clients = self.clients.lock();
        if clients.len() >= MAX_SERVERS {
            let is_wanted = |client: &Arc<RedisClient>| Arc::strong_count(client) > 1 || client.address == address;
            clients.retain(is_wanted);
        }
        if let Some(client) = clients.iter().find(|client| client.address == address) {
            return Arc::clone(client);
        }

        let client =
            Arc::new(RedisClient { address, network: Arc::clone(network), connection: ConnectionSlot::default() });
        clients.push(Arc::clone(&client));
        client
    }

    /// Opens a session, and checks that its server can be reached.
    pub(crate) async fn session(
        &self,
        address: RedisAddress,
        network: &Arc<dyn Network>,
    ) -> Result<RedisSession, SessionError> {
        let client = self.client(address, network);

        if self.position(&client) >= MAX_SERVERS {
            return Err(SessionError::TooManyConnections);
        }

        client.connection().await?;
        Ok(RedisSession { client, dedicated: OnceCell::new(), permits: Arc::clone(&self.dedicated_connections) })
    }

    fn position(&self, client: &Arc<RedisClient>) -> usize {
        let clients = self.clients.lock();
        clients.iter().take_while(|other| !Arc::ptr_eq(other, client)).count()
    }
}

/// A guest's view of a connection.
///
/// It shares the container's connection until its first command that is not known to be stateless, such as `SELECT`,
/// `MULTI` or `BLPOP`. From then on it has a dedicated one, which is never replaced, because its state would be lost.
pub struct RedisSession {
    client: Arc<RedisClient>,
    dedicated: OnceCell<(Connection, OwnedSemaphorePermit)>,
    permits: Arc<Semaphore>,
}

impl fmt::Debug for RedisSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisSession").field("client", &self.client).finish_non_exhaustive()
    }
}

impl RedisSession {
    /// Runs a command, and converts its reply.
    ///
    /// # Errors
    /// The server cannot be reached or refuses the command, or the reply has another type.
    pub async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, SessionError> {
        let reply = if !self.dedicated.initialized() && is_stateless(command) {
            self.client.send(command).await?
        } else {
            let deadline = Instant::now() + OPERATION_TIMEOUT;
            let (connection, _) = self.dedicated.get_or_try_init(|| Box::pin(self.connect())).await?;
            connection.send(self.client.name(), command, deadline).await?
        };
        T::from_redis_value(reply).map_err(|_| SessionError::UnexpectedType)
    }

    async fn connect(&self) -> Result<(Connection, OwnedSemaphorePermit), SessionError> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| SessionError::TooManyConnections)?;
        Ok((with_timeout(self.client.name(), Connection::open(&self.client)).await?, permit))
    }
}

fn is_stateless(command: &Cmd) -> bool {
    let Some(Arg::Simple(name)) = command.args_iter().next() else { return false };
    STATELESS_COMMANDS.split(' ').any(|stateless| name.eq_ignore_ascii_case(stateless.as_bytes()))
}
