//! Answers `GET /events` with one event and then sleeps. Other requests get the event and end.

use futures_lite::{StreamExt, stream};
use wstd::http::{Body, Error, Request, Response};
use wstd::time::Duration;

const SLEEP_SECONDS: u64 = 600;

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let end = stream::unfold(request.uri().path() == "/events", |sleeps| async move {
        if sleeps {
            wstd::task::sleep(Duration::from_secs(SLEEP_SECONDS)).await;
        }
        None
    });
    Ok(Response::new(Body::from_stream(stream::once("data: Hello\n\n").chain(end))))
}
