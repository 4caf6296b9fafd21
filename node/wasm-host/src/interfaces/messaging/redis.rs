//! Code that the versions of Spin's Redis interface share.

use std::sync::Arc;

use backends::redis::{Cmd, FromRedisValue, RedisAddress, RedisSession, SessionError, ToRedisArgs, Value, cmd};

use super::spin_redis_2::{Error, RedisParameter, RedisResult};
use crate::interfaces::HostContext;

/// A guest's connection.
#[allow(unreachable_pub, reason = "re-exported by the generated modules")]
#[derive(Clone, Debug)]
pub struct RedisConnection(Arc<RedisSession>);

impl RedisConnection {
    /// Connects to a granted server.
    pub(super) async fn open(host: Arc<HostContext>, url: String) -> Result<Self, Error> {
        let address = RedisAddress::parse(&url).map_err(|_| Error::InvalidAddress)?;
        // Spin's guests expect this error for a denied address. The container's log explains it.
        host.check_server(address.scheme(), &address.host(), address.port()).map_err(|_| Error::InvalidAddress)?;
        Ok(Self(Arc::new(host.backends.redis_session(address).await?)))
    }

    /// Runs a command, and converts its reply.
    pub(super) async fn query<T: FromRedisValue>(self, command: Cmd) -> Result<T, Error> {
        Ok(self.0.query(&command).await?)
    }
}

impl From<SessionError> for Error {
    fn from(error: SessionError) -> Self {
        match error {
            SessionError::TooManyConnections => Self::TooManyConnections,
            SessionError::UnexpectedType => Self::TypeError,
            SessionError::Server(error) => Self::Other(error.to_string()),
        }
    }
}

/// Returns a command with these arguments.
pub(super) fn command(name: &str, arguments: impl ToRedisArgs) -> Cmd {
    let mut command = cmd(name);
    command.arg(arguments);
    command
}

/// Returns the command for `execute`.
pub(super) fn custom_command(name: &str, parameters: Vec<RedisParameter>) -> Cmd {
    let mut command = cmd(name);
    for parameter in parameters {
        match parameter {
            RedisParameter::Int64(number) => command.arg(number),
            RedisParameter::Binary(bytes) => command.arg(bytes),
        };
    }
    command
}

/// Returns the values of a reply, without its nesting.
pub(super) fn flatten(reply: Value) -> Result<Vec<RedisResult>, Error> {
    let mut results = Vec::new();
    let mut pending = vec![reply];
    while let Some(value) = pending.pop() {
        match value {
            Value::Nil => results.push(RedisResult::Nil),
            Value::Int(number) => results.push(RedisResult::Int64(number)),
            Value::BulkString(bytes) => results.push(RedisResult::Binary(bytes)),
            Value::SimpleString(text) => results.push(RedisResult::Status(text)),
            Value::Okay => results.push(RedisResult::Status("OK".to_owned())),
            Value::Array(values) | Value::Set(values) => pending.extend(values.into_iter().rev()),
            _ => return Err(Error::TypeError),
        }
    }
    Ok(results)
}
