//! `spin:redis@3.0.0`, which is asynchronous.

use std::sync::Arc;

use backends::redis::{Arg, Cmd, FromRedisValue};
use wasmtime::Store;
use wasmtime::component::{Accessor, HasSelf, Resource};

use super::handler::Handled;
use super::redis::{RedisConnection, command, custom_command, flatten};
use super::spin_redis_2 as v2;
use crate::ComponentState;
use crate::interfaces::HostInterface;
pub(super) use bindings::RedisTriggerPre;
use bindings::spin::redis::redis::{self, Error, RedisParameter, RedisResult};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/messaging/spin-redis-3.wit",
        world: "redis-trigger",
        imports: { default: trappable },
        with: { "spin:redis/redis.connection": super::super::redis::RedisConnection },
    });
}

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["spin:redis/redis@3.0.0"],
    link: |linker| redis::add_to_linker::<_, HasSelf<ComponentState>>(linker, |state| state),
};

type Handle = Resource<RedisConnection>;
type Reply<T> = wasmtime::Result<Result<T, Error>>;

async fn query<T, R: FromRedisValue>(
    store: &Accessor<T, HasSelf<ComponentState>>,
    handle: Handle,
    command: Cmd,
) -> Reply<R> {
    let size =
        command.args_iter().map(|argument| if let Arg::Simple(bytes) = argument { bytes.len() } else { 0 }).sum();
    let Some(_reserved) = store.with(|mut store| store.get().messaging.reserve(size)) else {
        return Ok(Err(too_many_calls()));
    };

    let connection = store.with(|mut store| store.get().table.get(&handle).cloned())?;
    Ok(connection.query(command).await.map_err(Error::from))
}

fn too_many_calls() -> Error {
    Error::Other("the commands in progress are too many or too large".to_owned())
}

impl redis::Host for ComponentState {}

impl redis::HostConnection for ComponentState {
    fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl<T: Send> redis::HostConnectionWithStore<T> for HasSelf<ComponentState> {
    async fn open(store: &Accessor<T, Self>, address: String) -> Reply<Handle> {
        let Some(_reserved) = store.with(|mut store| store.get().messaging.reserve(address.len())) else {
            return Ok(Err(too_many_calls()));
        };

        let host = store.with(|mut store| Arc::clone(&store.get().host));
        match RedisConnection::open(host, address).await {
            Ok(connection) => Ok(Ok(store.with(|mut store| store.get().table.push(connection))?)),
            Err(error) => Ok(Err(error.into())),
        }
    }

    async fn publish(store: &Accessor<T, Self>, handle: Handle, channel: String, payload: Vec<u8>) -> Reply<()> {
        query(store, handle, command("PUBLISH", (channel, payload))).await
    }

    async fn get(store: &Accessor<T, Self>, handle: Handle, key: String) -> Reply<Option<Vec<u8>>> {
        query(store, handle, command("GET", key)).await
    }

    async fn set(store: &Accessor<T, Self>, handle: Handle, key: String, value: Vec<u8>) -> Reply<()> {
        query(store, handle, command("SET", (key, value))).await
    }

    async fn incr(store: &Accessor<T, Self>, handle: Handle, key: String) -> Reply<i64> {
        query(store, handle, command("INCR", key)).await
    }

    async fn del(store: &Accessor<T, Self>, handle: Handle, keys: Vec<String>) -> Reply<u32> {
        query(store, handle, command("DEL", keys)).await
    }

    async fn sadd(store: &Accessor<T, Self>, handle: Handle, key: String, values: Vec<String>) -> Reply<u32> {
        query(store, handle, command("SADD", (key, values))).await
    }

    async fn smembers(store: &Accessor<T, Self>, handle: Handle, key: String) -> Reply<Vec<String>> {
        query(store, handle, command("SMEMBERS", key)).await
    }

    async fn srem(store: &Accessor<T, Self>, handle: Handle, key: String, values: Vec<String>) -> Reply<u32> {
        query(store, handle, command("SREM", (key, values))).await
    }

    async fn execute(
        store: &Accessor<T, Self>,
        handle: Handle,
        name: String,
        parameters: Vec<RedisParameter>,
    ) -> Reply<Vec<RedisResult>> {
        let command = custom_command(&name, parameters.into_iter().map(Into::into).collect());
        let reply = query(store, handle, command).await?;
        Ok(reply.and_then(|reply| Ok(flatten(reply)?.into_iter().map(Into::into).collect())))
    }
}

impl From<v2::Error> for Error {
    fn from(error: v2::Error) -> Self {
        match error {
            v2::Error::InvalidAddress => Self::InvalidAddress,
            v2::Error::TooManyConnections => Self::TooManyConnections,
            v2::Error::TypeError => Self::TypeError,
            v2::Error::Other(message) => Self::Other(message),
        }
    }
}

impl From<RedisParameter> for v2::RedisParameter {
    fn from(parameter: RedisParameter) -> Self {
        match parameter {
            RedisParameter::Int64(number) => Self::Int64(number),
            RedisParameter::Binary(bytes) => Self::Binary(bytes),
        }
    }
}

impl From<v2::RedisResult> for RedisResult {
    fn from(result: v2::RedisResult) -> Self {
        match result {
            v2::RedisResult::Nil => Self::Nil,
            v2::RedisResult::Status(text) => Self::Status(text),
            v2::RedisResult::Int64(number) => Self::Int64(number),
            v2::RedisResult::Binary(bytes) => Self::Binary(bytes),
        }
    }
}

/// Passes a message to a new instance.
pub(super) async fn handle(
    component: &RedisTriggerPre<ComponentState>,
    store: &mut Store<ComponentState>,
    payload: Vec<u8>,
) -> Handled {
    let instance = component.instantiate_async(&mut *store).await?;
    let handler = instance.spin_redis_inbound_redis();
    let result = store.run_concurrent(async |store| handler.call_handle_message(store, payload).await).await??;
    Ok(result.map_err(|error| match error {
        Error::Other(message) => message,
        error => error.to_string(),
    }))
}
