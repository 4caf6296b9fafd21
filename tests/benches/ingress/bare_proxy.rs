//! The least that a proxy on hyper can do: it forwards each connection's requests over one connection to the upstream,
//! without routes, headers, timeouts or metrics.

use std::net::SocketAddr;
use std::rc::Rc;

use hyper::service::service_fn;
use hyper::{client, server};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Mutex;
use tokio::task::{LocalSet, spawn_local};

/// Length of the queue of connections that are not accepted yet.
const BACKLOG: u32 = 1024;

/// Serves an address with one thread per CPU, until the process ends.
pub(super) fn serve(address: SocketAddr, upstream: SocketAddr) {
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                LocalSet::new().block_on(&runtime, accept(address, upstream)).unwrap();
            });
        }
    });
}

async fn accept(address: SocketAddr, upstream: SocketAddr) -> anyhow::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    let listener = socket.listen(BACKLOG)?;
    loop {
        spawn_local(forward(listener.accept().await?.0, upstream));
    }
}

async fn forward(downstream: TcpStream, upstream: SocketAddr) -> anyhow::Result<()> {
    let upstream = TcpStream::connect(upstream).await?;
    downstream.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    let (sender, connection) = client::conn::http1::handshake(TokioIo::new(upstream)).await?;
    spawn_local(connection);

    let sender = Rc::new(Mutex::new(sender));
    let service = service_fn(|request| {
        let sender = Rc::clone(&sender);
        async move {
            let mut sender = sender.lock().await;
            sender.ready().await?;
            sender.send_request(request).await
        }
    });
    Ok(server::conn::http1::Builder::new().serve_connection(TokioIo::new(downstream), service).await?)
}
