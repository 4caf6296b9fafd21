//! The first part of a request, in which its guest runs in the task of the connection.

use futures::FutureExt;
use http::{Method, Response};
use tokio::sync::oneshot;

use super::ready_body::ReadyBody;
use super::request::{GuestOutcome, GuestResponse, ResponseBody};
use super::request_threads::PreparedGuest;

/// Maximum number of turns of a guest before it gets a task.
const TURNS_MAX: usize = 64;

/// The reason why a guest has no response for its client.
pub(super) enum NoResponse {
    /// It has trapped, returned too early, or been stopped.
    Ended,
    /// It has reported an error, or broken off its response before any of that was sent.
    Error(String),
}

impl NoResponse {
    /// Returns the response that a guest has set, if any.
    pub(super) fn check(received: Option<GuestResponse>) -> Result<Response<ResponseBody>, Self> {
        received.ok_or(Self::Ended)?.map_err(|code| Self::Error(format!("the guest responded with {code:?}")))
    }
}

/// The progress of a guest until it has to wait for something other than the reader of its response.
#[derive(Default)]
pub(super) struct EarlyRun {
    pub(super) response: Option<Result<Response<ReadyBody>, NoResponse>>,
    pub(super) outcome: Option<GuestOutcome>,
}

impl EarlyRun {
    /// Runs the guest, and reads its response in turns with it if `reads_ahead`. `start` wraps that response.
    pub(super) fn run(
        &mut self,
        guest: &mut PreparedGuest<GuestOutcome>,
        receiver: &mut oneshot::Receiver<GuestResponse>,
        method: &Method,
        reads_ahead: bool,
        start: impl Fn(Response<ResponseBody>) -> Response<ResponseBody>,
    ) {
        for _ in 0..TURNS_MAX {
            self.outcome = guest.run_now();
            if self.response.is_none() {
                let ready = |response| start(response).map(|body| ReadyBody::new(body, method != Method::HEAD));
                self.response = (&mut *receiver).now_or_never().map(|it| NoResponse::check(it.ok()).map(ready));
            }

            if reads_ahead
                && let Some(Ok(response)) = &mut self.response
                && let Err(error) = response.body_mut().read_ahead()
            {
                self.response = Some(Err(NoResponse::Error(format!("the guest broke off its response: {error}"))));
            }
            if self.outcome.is_some() || !guest.is_ready() {
                return;
            }
        }
    }
}
