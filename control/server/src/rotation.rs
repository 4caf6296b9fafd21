//! The protocol with which `bireme certs rotate` gives new keys to the members and advances them through the stages.
//!
//! It is not part of the API: it has a protocol (ALPN) of its own and needs a certificate of the `members` CA. A connection has
//! one request and one response, each a line of JSON. Keys travel only in requests, so nobody can ask for them.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use seam::Seam;
use seam::socket::Stream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std_ext::error_chain;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_util::sync::CancellationToken;

use crate::config::StartError;
use crate::keyring::Keyring;
use crate::pki::{KeyStatus, Pki, PkiError, Rotation, Stage};
use crate::state::App;
use crate::tls::{self, RenewingCertificate};
use crate::{bootstrap, http_client, member_transport};

/// The protocol (ALPN, RFC 7301), with its version.
pub(crate) const PROTOCOL: &[u8] = b"bireme-rotation/1";
/// Maximum length of a message in bytes. All keys take about 6 KiB.
const MESSAGE_MAX: u64 = 64 << 10;
/// Timeout for connecting, for receiving a request, and for the response to a request for the status.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for entering a stage, which includes a write to every namespace.
const ADVANCE_TIMEOUT: Duration = Duration::from_mins(5);
/// Interval at which a member asks the others for their stage during a rotation.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);

/// A request to a member. The response is its [`KeyStatus`], or an error text.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Changes nothing.
    Status,
    /// Advances the member to a stage, unless it is there already.
    Advance {
        /// The new keys and the stage.
        rotation: Rotation,
        /// Whether to give up another rotation that is still in its first stage.
        replaces: bool,
    },
}

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The member cannot be reached, does not know the protocol, or does not share a CA with this client.
    #[error("cannot connect")]
    Connect(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The connection broke, or the member refused this client's certificate.
    #[error("no valid response")]
    Exchange(#[from] io::Error),
    /// The member is too slow.
    #[error("no response")]
    Timeout(#[from] seam::Elapsed),
    /// The member has refused, or failed.
    #[error("{0}")]
    Refused(String),
}

/// The reason why a member does not advance.
#[derive(Debug, thiserror::Error)]
enum AdvanceError {
    #[error("it is not part of this rotation; another one may be in progress")]
    Conflict,
    #[error("it runs a release that does not read the format of this rotation")]
    Unsupported,
    #[error("cannot use the new keys")]
    Keys(#[from] StartError),
    #[error("cannot reach a majority of the members")]
    NoQuorum(#[from] store::ProposeError),
    #[error("cannot update the objects that contain CAs or tokens")]
    Publish(#[from] Status),
}

/// Sends requests to members.
#[derive(Debug)]
pub struct RotationClient {
    seam: Seam,
    tls: Arc<rustls::ClientConfig>,
}

impl RotationClient {
    /// A client with a certificate from `issuer`, which trusts members with a certificate from `authorities` (PEM).
    ///
    /// # Errors
    /// If the keys cannot be used for TLS.
    pub fn new(issuer: &Arc<Pki>, authorities: &str, seam: &Seam) -> Result<Self, PkiError> {
        let (issuer, dir) = (Arc::clone(issuer), Path::new("server/pki"));
        let certificate = RenewingCertificate::new(seam, dir, move |now| issuer.member(now))?;
        let mut tls = tls::client_config(certificate, authorities, dir)?;
        tls.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Self { seam: seam.clone(), tls: Arc::new(tls) })
    }

    /// Sends a request to the member at `HOST:PORT`.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn send<'a>(
        &'a self,
        address: &'a str,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<KeyStatus, RequestError>> {
        Box::pin(async move {
            let connect = async {
                http_client::start_tls(http_client::dial(address).await?, &self.tls, member_transport::NAME).await
            };
            let stream = self.seam.timeout(TIMEOUT, connect).await?;
            let mut stream = stream.map_err(|error| RequestError::Connect(error.into()))?;

            let exchange = async {
                write(&mut stream, request).await?;
                read::<Result<KeyStatus, String>>(&mut stream).await
            };
            let timeout = if matches!(request, Request::Status) { TIMEOUT } else { ADVANCE_TIMEOUT };
            self.seam.timeout(timeout, exchange).await??.map_err(RequestError::Refused)
        })
    }
}

async fn read<T: DeserializeOwned>(stream: &mut Stream) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(MESSAGE_MAX)).read_until(b'\n', &mut line).await?;
    Ok(serde_json::from_slice(&line)?)
}

async fn write<T: Serialize>(stream: &mut Stream, message: &T) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line).await?;
    stream.flush().await
}

/// Handles the request of a connection. `app` is absent while the member waits for the others, which it may be unable to
/// reach until it has the new keys.
pub(crate) async fn respond(mut stream: Stream, keyring: &Keyring, app: Option<&App>, seam: &Seam) {
    let result = match seam.timeout(TIMEOUT, read(&mut stream)).await {
        Ok(Ok(Request::Status)) => Ok(()),
        Ok(Ok(Request::Advance { rotation, replaces })) => advance(keyring, app, &rotation, replaces).await,
        Ok(Err(error)) => return tracing::warn!(%error, "cannot read a request to rotate the CAs"),
        Err(error) => return tracing::warn!(%error, "cannot read a request to rotate the CAs"),
    };

    let response = result.map(|()| keyring.active().keys.status().clone()).map_err(|error| error_chain(&error));
    if let Err(error) = write(&mut stream, &response).await {
        tracing::debug!(%error, "cannot respond to a request to rotate the CAs");
    }
}

/// Advances this member to a stage. It can be repeated after any failure.
async fn advance(keyring: &Keyring, app: Option<&App>, wanted: &Rotation, replaces: bool) -> Result<(), AdvanceError> {
    if !wanted.is_supported() {
        return Err(AdvanceError::Unsupported);
    }
    let _advancing = keyring.advancing.lock().await;
    let stages = keyring.active().keys.status().stages_to(&wanted.status(), replaces);

    for stage in stages.ok_or(AdvanceError::Conflict)? {
        // Join tokens work again afterwards, so this member must know that the earlier ones were deleted.
        if let Some(app) = app.filter(|_| stage == Stage::Done) {
            app.core.store.read_barrier().await?;
        }
        keyring.enter(wanted.at(stage)).await?;
        // A resumed TLS session would still identify this server by its old certificate.
        app.inspect(|app| app.remote_apis.reload(&app.core.store.view()));
    }

    if let Some(app) = app.filter(|_| matches!(wanted.stage, Stage::Issue | Stage::Done)) {
        app.core.store.read_barrier().await?;
        bootstrap::publish_keys(&app.core).await?;
    }
    Ok(())
}

/// Retires the old keys if another member has. A member that was down at the time would otherwise keep accepting them.
pub(crate) async fn catch_up(app: &App) {
    let core = &app.core;
    let keys = &core.keyring.active().keys;
    let Some(rotation) = keys.rotation() else { return };

    // Only a member that has the new keys is believed.
    let new = keys.new_from(Stage::Trust);
    let client = match RotationClient::new(new, new.members.certificate(), &core.seam) {
        Ok(client) => client,
        Err(error) => return tracing::warn!(%error, "cannot ask the other members about the rotation of the CAs"),
    };
    let mut others = core.store.members().await;
    others.retain(|member| member.id != core.store.id());
    let request = Request::Status;
    let mut responses: FuturesUnordered<_> =
        others.iter().map(|member| client.send(&member.address, &request)).collect();

    // The store logs members that cannot be reached.
    while let Some(response) = responses.next().await {
        let Ok(KeyStatus { id, stage }) = response else { continue };
        if id == keys.status().id && stage >= Stage::Retire && stage > rotation.stage {
            if let Err(error) = Box::pin(advance(&core.keyring, Some(app), &rotation.at(stage), false)).await {
                tracing::warn!(
                    error = error_chain(&error),
                    "cannot follow the other members in the rotation of the CAs"
                );
            }
            return;
        }
    }
}

/// Keeps up with the other members during each rotation, until the server stops.
pub(crate) async fn follow(app: Arc<App>, stop: CancellationToken) {
    let mut active = app.core.keyring.subscribe();
    let follow = async {
        while active.wait_for(|active| active.keys.rotation().is_some()).await.is_ok() {
            app.core.seam.sleep(FOLLOW_INTERVAL).await;
            catch_up(&app).await;
        }
    };
    stop.run_until_cancelled(Box::pin(follow)).await;
}
