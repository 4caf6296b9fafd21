//! Retries of requests that the server could not handle.

use http::{Request, Response, StatusCode};
use kube::client::Body;
use kube::client::retry::RetryPolicy;
use tower::BoxError;
use tower::retry::Policy;

/// Extension of a request that must not be repeated if the server may have executed it.
#[derive(Clone, Copy, Debug)]
pub struct SendOnce;

/// Extension of a request of another client, which decides on retries itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Forwarded;

/// The retries of kube, with the exceptions for [`SendOnce`] and [`Forwarded`].
#[derive(Clone)]
pub(super) struct Retries(pub(super) RetryPolicy);

impl<B> Policy<Request<Body>, Response<B>, BoxError> for Retries {
    type Future = tokio::time::Sleep;

    fn retry(
        &mut self,
        request: &mut Request<Body>,
        result: &mut Result<Response<B>, BoxError>,
    ) -> Option<Self::Future> {
        let was_refused = result.as_ref().is_ok_and(|response| response.status() == StatusCode::TOO_MANY_REQUESTS);
        let marks = request.extensions();
        if marks.get::<Forwarded>().is_some() || (marks.get::<SendOnce>().is_some() && !was_refused) {
            return None;
        }
        self.0.retry(request, result)
    }

    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        Policy::<_, Response<B>, BoxError>::clone_request(&mut self.0, request)
    }
}
