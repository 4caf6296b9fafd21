//! `wasi:tls`: TLS on streams that the guest already has, with the CAs of its container.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use backends::Network;
use futures::future::BoxFuture;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use wasmtime_wasi_tls::{
    Error, TlsProvider, TlsStream, TlsTransport, WasiTlsCtxBuilder, WasiTlsCtxView, WasiTlsView, p2, p3,
};

use super::HostInterface;
use crate::ComponentState;

pub(super) const INTERFACES: &[HostInterface] = &[
    HostInterface {
        names: &["wasi:tls/types@0.2.0-draft"],
        link: |linker| p2::add_to_linker(linker, p2::LinkOptions::default().tls(true)),
    },
    HostInterface { names: &["wasi:tls/types@0.3.0-draft", "wasi:tls/client@0.3.0-draft"], link: p3::add_to_linker },
];

impl WasiTlsView for ComponentState {
    fn tls(&mut self) -> WasiTlsCtxView<'_> {
        let context = || WasiTlsCtxBuilder::new().provider(Box::new(Provider(self.outgoing.network()))).build();
        WasiTlsCtxView { ctx: self.tls.get_or_insert_with(context), table: &mut self.table }
    }
}

struct Provider(Arc<dyn Network>);

impl TlsProvider for Provider {
    fn connect(
        &self,
        server_name: String,
        transport: Box<dyn TlsTransport>,
    ) -> BoxFuture<'static, Result<Box<dyn TlsStream>, Error>> {
        let network = Arc::clone(&self.0);
        Box::pin(async move {
            let name = ServerName::try_from(server_name).map_err(Error::msg)?;
            let stream = TlsConnector::from(network.tls().await?).connect(name, transport).await?;
            Ok(Box::new(Connection(stream)) as Box<dyn TlsStream>)
        })
    }
}

/// A connection. Only a type of this crate can implement [`TlsStream`].
struct Connection(tokio_rustls::client::TlsStream<Box<dyn TlsTransport>>);

impl TlsStream for Connection {}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
