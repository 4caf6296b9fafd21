//! Uploads: requests whose bodies are too long for memory.

use std::io;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, TryStreamExt};
use http::{Method, Request, header};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use kube::client::ConfigExt;
use serde_json::Value;
use std_ext::error_chain;
use tower::{BoxError, ServiceBuilder, ServiceExt};

use super::connector::http_client;
use super::{Client, CommandError, Result};

/// Body of a request, as a stream.
pub type BodyStream = BoxStream<'static, io::Result<Bytes>>;

/// Most bytes that are read of a response.
const RESPONSE_MAX: usize = 4 << 20;

impl Client {
    /// Sends a request with a streamed body, and parses the response as JSON.
    ///
    /// # Errors
    /// Same as [`Client::json`].
    pub fn upload<'a>(&'a self, path: &'a str, body: BodyStream) -> BoxFuture<'a, Result<Value>> {
        Box::pin(async move {
            let convert = |error: kube::Error| CommandError::from(error);
            let client = http_client(&self.config).map_err(convert)?;
            let service = ServiceBuilder::new()
                .layer(self.config.base_uri_layer())
                .option_layer(self.config.auth_layer().map_err(convert)?)
                .map_err(BoxError::from)
                .service(client);
            let body = StreamBody::new(body.map_ok(Frame::data)).boxed_unsync();
            let request = Request::builder().method(Method::POST).uri(path).header(header::ACCEPT, "application/json");
            let request = request
                .body(body)
                .map_err(|error| CommandError::Usage(format!("cannot build the request: {error}")))?;
            let unreachable = |error: BoxError| CommandError::Unreachable(error_chain(&*error));
            // Boxed, because the compiler cannot prove that a future with this service is `Send`.
            let response = service.oneshot(request).boxed().await.map_err(unreachable)?;
            let status = response.status();
            let bytes =
                Limited::new(response.into_body(), RESPONSE_MAX).collect().await.map_err(unreachable)?.to_bytes();
            let value: Option<Value> = serde_json::from_slice(&bytes).ok();
            if status.is_success() {
                return value.ok_or_else(|| CommandError::Unreachable("the response is not JSON".to_owned()));
            }
            let text = |name: &str| value.as_ref()?.get(name)?.as_str().map(str::to_owned);
            Err(CommandError::Server {
                reason: text("reason").unwrap_or_else(|| status.to_string()),
                message: text("message").unwrap_or_else(|| String::from_utf8_lossy(&bytes).into_owned()),
                code: status.as_u16(),
            })
        })
    }
}
