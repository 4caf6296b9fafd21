//! Tests of the Redis and NATS clients against real servers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs, reason = "tests assert")]

mod connections;
mod key_value;
mod messaging;
mod server;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use backends::{Backends, Network, RuntimeConfig};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;

/// A network in which every name leads to loopback, as the name of a Service leads to an endpoint.
struct Loopback {
    roots: RootCertStore,
    is_local: bool,
}

#[async_trait]
impl Network for Loopback {
    async fn connect(&self, _host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn tls(&self) -> io::Result<Arc<ClientConfig>> {
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto::provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        Ok(Arc::new(builder.with_root_certificates(self.roots.clone()).with_no_client_auth()))
    }

    fn is_local(&self) -> bool {
        self.is_local
    }
}

fn open(config: &str) -> Backends {
    open_in(config, Loopback { roots: RootCertStore::empty(), is_local: true })
}

fn open_in(config: &str, network: Loopback) -> Backends {
    Backends::new(RuntimeConfig::parse(config).unwrap(), Arc::new(network), None)
}

/// Repeats an operation until it succeeds.
async fn eventually<T>(mut operation: impl AsyncFnMut() -> backends::Result<T>) -> T {
    let deadline = Instant::now() + server::LIMIT;
    loop {
        match operation().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
