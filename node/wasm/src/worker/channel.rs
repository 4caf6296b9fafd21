//! The worker's end of a channel, on which a client has many requests at once. [`http_channel`] describes the protocol.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt;
use http_channel::{Connection, ConnectionError, Driver, Exchange, ExchangeError, handshake};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use wasmtime_wasi_http::{Error, WasiBody};

use super::connection::Client;
use super::request::error_response;
use super::request_threads::{ChannelPlacement, RequestThreads};
use super::serve::HttpServer;

/// Interval in which a channel checks whether it should close, or move to another thread.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Time without an exchange after which the worker closes a channel. A client that is alive has done so long before.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// The same after the client was asked to close it.
const RETIRED_IDLE_TIME: Duration = Duration::from_secs(2);

/// A channel between two threads.
struct MovedChannel {
    driver: Driver<WasiBody>,
    stream: std::net::TcpStream,
}

/// Serves the requests of a client that has sent the preface, until it closes the channel. It is asked to do so once that
/// is `unwanted`.
pub(super) async fn serve<S: HttpServer>(
    mut stream: TcpStream,
    client: Arc<Client<S>>,
    threads: &Arc<RequestThreads>,
    unwanted: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), ConnectionError> {
    handshake::accept_client(&mut stream).await?;
    let (connection, driver) = Connection::of_server();
    let mut channel = MovedChannel { driver, stream: stream.into_std()? };
    let mut placement = ChannelPlacement::new(threads);
    let mut lifetime = Lifetime { connection, unwanted, is_retired: false, used_at: Instant::now() };

    loop {
        let (stop, stopped) = oneshot::channel();
        let mut task = client.server.tasks().spawn_on(run(channel, Arc::clone(&client), stopped), placement.runtime());
        let moving = async {
            while lifetime.wait_for_check(&client).await {
                if placement.rebalance().await {
                    return true;
                }
            }
            false
        };
        let (ended, is_moving) = tokio::select! {
            ended = &mut task => (ended, false),
            is_moving = moving => {
                drop(stop);
                (task.await, is_moving)
            }
        };
        match ended.map_err(io::Error::other)?.transpose()?.flatten() {
            Some(moved) if is_moving => channel = moved,
            Some(_) | None => return Ok(()),
        }
    }
}

/// Decides when a channel ends.
struct Lifetime<'a, U> {
    connection: Connection<WasiBody>,
    unwanted: Pin<&'a mut U>,
    is_retired: bool,
    used_at: Instant,
}

impl<U: Future<Output = ()>> Lifetime<'_, U> {
    /// Waits for an interval, and returns whether the channel stays open.
    async fn wait_for_check<S: HttpServer>(&mut self, client: &Client<S>) -> bool {
        let is_unwanted = tokio::select! {
            () = sleep(CHECK_INTERVAL) => false,
            () = &mut self.unwanted, if !self.is_retired => true,
            () = client.lame_duck.begun(), if !self.is_retired => true,
        };
        if is_unwanted {
            self.connection.retire();
            (self.is_retired, self.used_at) = (true, Instant::now());
        } else if !self.connection.take_idleness() {
            self.used_at = Instant::now();
        }
        self.used_at.elapsed() < if self.is_retired { RETIRED_IDLE_TIME } else { IDLE_TIME }
    }
}

/// Runs a channel on the current thread, and returns it if it is `stopped` before its end.
async fn run<S: HttpServer>(
    MovedChannel { mut driver, stream }: MovedChannel,
    client: Arc<Client<S>>,
    stopped: oneshot::Receiver<()>,
) -> Result<Option<MovedChannel>, ConnectionError> {
    let mut stream = TcpStream::from_std(stream)?;
    // Boxed, because each wrapper of a task would copy this large future.
    let accept = |exchange| drop(client.server.tasks().spawn(Box::pin(serve_exchange(Arc::clone(&client), exchange))));
    tokio::select! {
        biased;
        outcome = driver.run(&mut stream, accept) => return outcome.map(|()| None),
        _ = stopped => {}
    }
    Ok(Some(MovedChannel { driver, stream: stream.into_std()? }))
}

/// Answers one request. The client learns of an early return, because that drops the exchange.
async fn serve_exchange<S: HttpServer>(client: Arc<Client<S>>, mut exchange: Exchange<WasiBody>) {
    exchange.yield_to_responses().await;
    let Ok(request) = exchange.receive_request().await else { return };
    let method = request.method().clone();
    let request = request.map(|body| body.map_err(|_| Error::ConnectionTerminated).boxed_unsync());

    let response = {
        let responding = pin!(client.respond(request));
        tokio::select! {
            biased;
            response = responding => response,
            () = exchange.cancelled() => return,
        }
    };
    if let Err(error @ (ExchangeError::Protocol(_) | ExchangeError::WrongLength)) =
        exchange.respond(&method, response).await
    {
        client.output().write_message(&format!("cannot send the status or the headers of a response: {error}"));
        exchange.respond(&method, error_response(StatusCode::INTERNAL_SERVER_ERROR, "the guest failed")).await.ok();
    }
}
