//! Greets whom a request names: `GET /NAME`.

use wstd::http::{Body, Error, Request, Response};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let name = match request.uri().path().trim_start_matches('/') {
        "" => "world",
        name => name,
    };
    Ok(Response::new(format!("Hello, {name}, from Rust!\n").into()))
}
