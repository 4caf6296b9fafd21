//! Metrics and errors of the agent's requests to the API.

use http::{Request, Response};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use seam::Seam;
use seam::metrics::LATENCY_BUCKETS;
use std_ext::error_chain;
use tower::BoxError;

type Durations = Family<[(&'static str, String); 1], Histogram, fn() -> Histogram>;

/// Records requests, under the metric names of client-go.
#[derive(Clone, Debug)]
pub(super) struct RequestRecorder {
    seam: Seam,
    requests: Family<[(&'static str, String); 2], Counter>,
    durations: Durations,
}

impl RequestRecorder {
    pub(super) fn new(seam: &Seam) -> Self {
        let recorder = Self {
            seam: seam.clone(),
            requests: Family::default(),
            durations: Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS)),
        };
        let help = "Requests to the API server, by status code and method";
        seam.metrics().register("rest_client_requests", help, recorder.requests.clone());
        let help = "Time in seconds until the API server responds, by method";
        seam.metrics().register("rest_client_request_duration_seconds", help, recorder.durations.clone());
        recorder
    }

    /// Sends and records a request. The message of an error includes its causes, because the HTTP client's own message
    /// is only "client error (Connect)", whether the port is closed or a certificate has expired.
    pub(super) async fn send<A, B, E, F>(
        self,
        request: Request<A>,
        send: impl FnOnce(Request<A>) -> F,
    ) -> Result<Response<B>, BoxError>
    where
        E: std::error::Error,
        F: Future<Output = Result<Response<B>, E>>,
    {
        let (method, started) = (request.method().to_string(), self.seam.moment());
        let result = send(request).await;

        let code = result.as_ref().map_or("<error>".to_owned(), |response| response.status().as_str().to_owned());
        self.requests.get_or_create(&[("code", code), ("method", method.clone())]).inc();
        self.durations.get_or_create(&[("verb", method)]).observe(self.seam.moment().since(started).as_secs_f64());
        result.map_err(|error| error_chain(&error).into())
    }
}
