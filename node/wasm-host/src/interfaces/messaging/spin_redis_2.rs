//! `fermyon:spin/redis@2.0.0`.

use std::sync::Arc;

use backends::redis::{Cmd, FromRedisValue};
use wasmtime::component::{HasSelf, Resource};

use super::redis::{RedisConnection, command, custom_command, flatten};
use crate::ComponentState;
use crate::interfaces::HostInterface;
use bindings::fermyon::spin::redis;
pub(super) use bindings::fermyon::spin::redis::{Error, RedisParameter, RedisResult};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/messaging/spin-redis-2.wit",
        world: "redis-client",
        imports: { default: async | trappable },
        with: { "fermyon:spin/redis.connection": super::super::redis::RedisConnection },
    });
}

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["fermyon:spin/redis@2.0.0"],
    link: |linker| redis::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
};

type Handle = Resource<RedisConnection>;
type Reply<T> = wasmtime::Result<Result<T, Error>>;

async fn query<R: FromRedisValue>(state: &mut ComponentState, handle: Handle, command: Cmd) -> Reply<R> {
    let connection = state.table.get(&handle)?.clone();
    Ok(connection.query(command).await)
}

impl redis::Host for ComponentState {}

impl redis::HostConnection for ComponentState {
    async fn open(&mut self, address: String) -> Reply<Handle> {
        match RedisConnection::open(Arc::clone(&self.host), address).await {
            Ok(connection) => Ok(Ok(self.table.push(connection)?)),
            Err(error) => Ok(Err(error)),
        }
    }

    async fn publish(&mut self, handle: Handle, channel: String, payload: Vec<u8>) -> Reply<()> {
        query(self, handle, command("PUBLISH", (channel, payload))).await
    }

    async fn get(&mut self, handle: Handle, key: String) -> Reply<Option<Vec<u8>>> {
        query(self, handle, command("GET", key)).await
    }

    async fn set(&mut self, handle: Handle, key: String, value: Vec<u8>) -> Reply<()> {
        query(self, handle, command("SET", (key, value))).await
    }

    async fn incr(&mut self, handle: Handle, key: String) -> Reply<i64> {
        query(self, handle, command("INCR", key)).await
    }

    async fn del(&mut self, handle: Handle, keys: Vec<String>) -> Reply<u32> {
        query(self, handle, command("DEL", keys)).await
    }

    async fn sadd(&mut self, handle: Handle, key: String, values: Vec<String>) -> Reply<u32> {
        query(self, handle, command("SADD", (key, values))).await
    }

    async fn smembers(&mut self, handle: Handle, key: String) -> Reply<Vec<String>> {
        query(self, handle, command("SMEMBERS", key)).await
    }

    async fn srem(&mut self, handle: Handle, key: String, values: Vec<String>) -> Reply<u32> {
        query(self, handle, command("SREM", (key, values))).await
    }

    async fn execute(
        &mut self,
        handle: Handle,
        name: String,
        parameters: Vec<RedisParameter>,
    ) -> Reply<Vec<RedisResult>> {
        Ok(query(self, handle, custom_command(&name, parameters)).await?.and_then(flatten))
    }

    async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}
