//! Runs a command in a pod, as `kubectl exec -i` does.

use std::io;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use streams::client::{UpgradeRequest, open_session};
use streams::{Session, StreamOptions};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{Client, CommandError, Result, empty_request};

/// Maximum number of bytes of standard error that are kept.
const ERRORS_MAX: u64 = 4096;

impl Client {
    /// Sends a request that changes the protocol, and returns its connection.
    ///
    /// # Errors
    /// When the server refuses the request, or the connection breaks.
    pub async fn upgrade(&self, request: Request<Bytes>) -> Result<TokioIo<Upgraded>> {
        let response = self.forward(request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let (code, body) = (response.status().as_u16(), response.into_body().collect().await?.to_bytes());
            let text = |_| serde_json::json!({"message": String::from_utf8_lossy(&body)});
            return Err(CommandError::from_status(code, &serde_json::from_slice(&body).unwrap_or_else(text)));
        }
        Ok(TokioIo::new(hyper::upgrade::on(response).await.map_err(broken)?))
    }

    /// Runs a command in a container of a pod in the client's namespace. Returns its exit code and standard error.
    ///
    /// # Errors
    /// When the server refuses the request, the connection breaks, or the output cannot be written.
    pub fn exec<'a>(
        &'a self,
        (pod, container): (&'a str, &'a str),
        command: &'a [String],
        input: std::fs::File,
        output: std::fs::File,
    ) -> BoxFuture<'a, Result<(i32, String)>> {
        let words = command.iter().map(|word| format!("&command={}", utf8_percent_encode(word, NON_ALPHANUMERIC)));
        let query = format!("container={container}&stdin=true&stdout=true&stderr=true{}", words.collect::<String>());
        let path = format!("/api/v1/namespaces/{}/pods/{pod}/exec?{query}", self.namespace);

        Box::pin(async move {
            let mut request = empty_request(Method::POST, &path, "*/*")?.map(Bytes::from);
            request.headers_mut().extend(UpgradeRequest::Session.headers());
            let connection = self.upgrade(request).await?;

            let options = StreamOptions { stdin: true, stdout: true, stderr: true, tty: false };
            let session = Box::pin(open_session(connection, options)).await.map_err(broken)?;
            transfer(session, input.into(), output.into()).await
        })
    }
}

async fn transfer(session: Session, mut input: File, mut output: File) -> Result<(i32, String)> {
    let Session { stdin: Some(mut stdin), stdout: Some(mut stdout), stderr: Some(mut stderr), exit_code, .. } = session
    else {
        return Err(broken("a stream is missing"));
    };

    // A command that fails may not read all its input, so only its exit ends the session.
    let sending = async {
        drop(tokio::io::copy(&mut input, &mut stdin).await);
        drop(stdin.shutdown().await);
        std::future::pending().await
    };
    let printing = async { tokio::io::copy(&mut stdout, &mut output).await.map_err(CommandError::Output) };
    let collecting = async {
        let mut errors = Vec::new();
        (&mut stderr).take(ERRORS_MAX).read_to_end(&mut errors).await?;
        tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await?;
        io::Result::Ok(String::from_utf8_lossy(&errors).into_owned())
    };
    let ending = async { tokio::try_join!(exit_code, collecting).map_err(broken) };

    tokio::select! {
        ended = futures::future::try_join(ending, printing) => Ok(ended?.0),
        never = sending => never,
    }
}

fn broken(cause: impl std::fmt::Display) -> CommandError {
    CommandError::Unreachable(format!("the command in the pod did not report its result: {cause}"))
}
