//! Requests of administrators while the store waits for a majority. Without the store nobody can be authorized, so only
//! certificates of `system:masters` are served: they get a backup of this member's own state, or the reason for the wait.

use std::convert::Infallible;
use std::net::SocketAddr;

use api::requester::MASTERS;
use api::status::Status;
use axum::body::Body;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response};
use http_util::preface::WholePreface;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use store::WaitStatus;
use store::recovery::LocalState;

use super::{AcceptedStream, HANDSHAKE_TIMEOUT, Listener, builder};
use crate::response::{self, Reply};
use crate::{identity, request_header};

const BACKUP_PATH: &str = "/bireme/backup";

/// Suggested wait before a retry, in seconds.
const RETRY_AFTER: u32 = 1;

impl Listener {
    /// Returns once the store waits for other members, if the client is an administrator; otherwise never.
    pub(super) async fn admits_while_waiting(&self, stream: &AcceptedStream) {
        let is_waiting = self.wait_status.subscribe().wait_for(Option::is_some).await.is_ok();
        if !is_waiting || !is_administrator(stream) {
            std::future::pending::<()>().await;
        }
    }

    /// Handles the requests of an administrator's connection, and closes it when the wait is over.
    pub(super) async fn serve_while_waiting(&self, stream: AcceptedStream, peer: SocketAddr) {
        let wait_status = self.wait_status.subscribe();
        let service = service_fn(move |request: Request<Incoming>| {
            let status = wait_status.borrow().clone();
            std::future::ready(Ok::<_, Infallible>(respond(status.as_ref(), &request, peer)))
        });
        let builder = builder(HANDSHAKE_TIMEOUT);
        let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(WholePreface::new(stream)), service));

        let wait_ended = async { self.wait_status.subscribe().wait_for(Option::is_none).await.is_ok() };
        let result = tokio::select! {
            result = connection.as_mut() => result,
            _ = self.stop.run_until_cancelled(wait_ended) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = result {
            tracing::debug!(%peer, %error, "connection closed with an error");
        }
    }
}

fn is_administrator(stream: &AcceptedStream) -> bool {
    let certificate = stream.inner().get_ref().1.peer_certificates().and_then(<[_]>::first);
    let certificate = certificate.filter(|certificate| !request_header::is_front_proxy(certificate));
    certificate.and_then(identity::from_certificate).is_some_and(|requester| requester.in_group(MASTERS))
}

fn respond(status: Option<&WaitStatus>, request: &Request<Incoming>, peer: SocketAddr) -> Reply {
    let Some(status) = status else {
        return response::error(&Status::unavailable("the server is starting", RETRY_AFTER));
    };

    // An impersonated user may have fewer rights, and a query may ask for more than the objects.
    let impersonates = request.headers().keys().any(|name| name.as_str().starts_with("impersonate-"));
    let uri = request.uri();
    let wants_backup = request.method() == Method::GET && uri.path() == BACKUP_PATH && uri.query().is_none();
    let state = status.state.as_ref().filter(|_| wants_backup && !impersonates);
    let Some(backup) = state.and_then(LocalState::backup) else {
        return response::error(&Status::unavailable(format!("this server is {}", status.message), RETRY_AFTER));
    };

    tracing::warn!(%peer, "sending a backup of this member's own state, which may lack the cluster's latest writes");
    let mut reply = Response::new(Body::from_stream(futures::stream::iter(backup)));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    reply
}
