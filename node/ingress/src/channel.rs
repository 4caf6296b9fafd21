//! Channels to the workers of Wasm servers, which carry many requests at once. [`http_channel`] describes the protocol.
//!
//! Only an endpoint that has offered a channel gets one. Requests use HTTP until it is open, and whenever it is unusable.

mod response;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use api::ingress::annotations::BackendProtocol;
use http::{Request, Response, StatusCode};
use http_channel::{ChannelSlot, Exchange, IncomingBody, plain};
use parking_lot::Mutex;
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::body::{ActiveRequest, RequestBody, ResponseBody};
use crate::deadline::Deadline;
use crate::forward::{Forwarding, HeadWait, Unanswered, too_large};
use crate::headers;
pub(crate) use response::{WorkerBody, WorkerResponse};

/// The channels of one thread.
#[derive(Debug, Default)]
pub(crate) struct Channels(Mutex<BTreeMap<SocketAddr, Arc<ChannelSlot<RequestBody>>>>);

/// The response of a server's worker.
pub(crate) struct ChannelReply {
    response: Response<IncomingBody<RequestBody>>,
    deadline: Deadline,
}

fn is_plain_http(backend: &Backend) -> bool {
    backend.protocol == BackendProtocol::Http && backend.tls.is_none()
}

impl Channels {
    /// Begins an exchange with an endpoint; `None` if the request has to use HTTP.
    pub(crate) fn begin<B>(
        &self,
        address: SocketAddr,
        backend: &Backend,
        request: &Request<B>,
    ) -> Option<Exchange<RequestBody>> {
        self.0.lock().get(&address).filter(|_| is_plain_http(backend) && plain::is_supported(request))?.begin()
    }

    /// Opens a channel to an endpoint that has offered one, unless there is one.
    pub(crate) fn open(&self, address: SocketAddr, backend: &Backend) {
        if is_plain_http(backend)
            && let Some(running) = self.0.lock().entry(address).or_default().open(TcpStream::connect(address))
        {
            tokio::spawn(async move {
                if let Err(error) = running.await {
                    tracing::debug!(%error, %address, "channel to an endpoint ended");
                }
            });
        }
    }

    /// Forgets the endpoints that have no channel.
    pub(crate) fn remove_vacant(&self) {
        self.0.lock().retain(|_, slot| !slot.is_vacant());
    }
}

/// Sends a request, and waits for the head of its response.
pub(crate) async fn send(
    forwarding: &Forwarding<'_>,
    exchange: Exchange<RequestBody>,
    request: Request<RequestBody>,
) -> Result<ChannelReply, Unanswered> {
    let (rule, begin, progress) = (forwarding.rule, Instant::now(), request.body().progress());
    let deadline = forwarding.deadline.within(begin, rule.backend_timeout);
    let wait = HeadWait { begin, deadline, timeouts: &rule.timeouts, progress: progress.as_deref() };
    let timer = pin!(tokio::time::sleep_until(begin.into()));
    let expired = async {
        // Sending the head has only looked for a part of the body. The client owes none until the worker asks for it.
        progress.iter().for_each(|progress| progress.set_awaited(false));
        wait.expire(timer).await;
    };

    let received = tokio::select! {
        biased;
        received = exchange.request(request) => received,
        () = expired => return Err(wait.failure()),
    };
    // The guest has seen only that the body broke off.
    if progress.is_some_and(|progress| progress.is_too_large()) {
        return Err(too_large());
    }
    let failure = |error| (StatusCode::BAD_GATEWAY, format!("the endpoint sent no valid response: {error}\n"));
    Ok(ChannelReply { response: received.map_err(failure)?, deadline })
}

impl ChannelReply {
    /// Returns the response for the client, which counts `active` when it ends.
    pub(crate) fn into_response(
        self,
        mut active: ActiveRequest,
        forwarding: &Forwarding<'_>,
    ) -> Response<ResponseBody> {
        let Self { mut response, deadline } = self;
        headers::remove_hop_by_hop(response.headers_mut());
        if let Some(content) = response.body_mut().take_whole() {
            active.status = response.status();
            return response.map(|_| ResponseBody::Own(Some(content).filter(|content| !content.is_empty())));
        }
        let response = response.map(|body| RequestBody::of_worker(body, None));
        WorkerResponse { response, exchange: None, deadline }.into_response(active, forwarding.rule.timeouts.read)
    }
}
