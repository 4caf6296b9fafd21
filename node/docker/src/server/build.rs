//! Handlers of builds: the classic `POST /build`, the connections of BuildKit's protocol, and the cache.

mod client;
mod options;
mod output;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use builder::contract::{BuildError, BuildRequest, CacheRecord, Client, Output, Progress, PruneOptions};
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::request::Request;
use super::response::{self, JSON, Response};
use crate::engine::{Engine, short_id};
use crate::error::{Error, Result};
use crate::images::{familiar, parse_reference};
use crate::time;
use client::ClassicClient;

/// Maximum number of events of a build that wait for a slow client.
const EVENTS_MAX: usize = 64;

pub(super) fn classic(engine: &Arc<Engine>, mut request: Request) -> Result<Response> {
    let build = options::parse(&request)?;
    let names = request.values("t").into_iter().filter(|name| !name.is_empty());
    let names = names.map(|name| Ok(parse_reference(name)?.to_string())).collect::<Result<Vec<String>>>()?;
    let (client, is_quiet) = (ClassicClient::new(&mut request)?, request.flag("q"));
    let (session, is_classic) = (request.text("session").to_owned(), build.is_classic);

    let shared = Arc::clone(engine);
    Ok(response::produced(engine, JSON, move |body| async move {
        let (progress, mut events) = mpsc::channel(EVENTS_MAX);
        let mut building = Box::pin(build_image(&shared, build, names.clone(), client, &session, progress));
        let mut transcript = output::Transcript::default();
        let mut print =
            |event| transcript.format(event).filter(|_| !is_quiet).map(|text| response::line(&json!({"stream": text})));

        // The channel may outlive a failed build, whose other containers are still being stopped.
        let result = loop {
            tokio::select! {
                biased;
                Some(event) = events.recv() => if let Some(line) = print(event) { body.send(line).await },
                result = &mut building => break result,
            }
        };
        let rest: Vec<_> = std::iter::from_fn(|| events.try_recv().ok()).filter_map(print).collect();
        let last = result.map_or_else(|error| output::failure(&error), |id| success(&id, &names, is_quiet, is_classic));
        for line in rest.into_iter().chain(last.iter().map(response::line).collect::<Vec<_>>()) {
            body.send(line).await;
        }
        Ok(())
    }))
}

/// Builds and stores an image, and returns its id.
async fn build_image(
    engine: &Engine,
    request: BuildRequest,
    names: Vec<String>,
    mut client: ClassicClient,
    session: &str,
    progress: Progress,
) -> std::result::Result<String, BuildError> {
    let failure = |cause| BuildError { cause, location: None, exit_code: None };
    let builds = engine.builds().map_err(|error| failure(error.into()))?;
    if !request.is_classic && !session.is_empty() {
        client.session = Some(builds.buildkit.session_client(session).await.map_err(|error| failure(error.into()))?);
    }

    let client: Arc<dyn Client> = Arc::new(client);
    let built = builds.builder.build(request, Arc::clone(&client), progress.clone()).await?;
    let exported =
        builds.builder.export(&built, Output::Image { names: names.clone(), push: false }, client, progress).await?;

    let id = exported.manifest.map(|manifest| manifest.digest).unwrap_or_default();
    names.iter().for_each(|name| engine.publish_image("tag", &id, familiar(name)));
    Ok(id)
}

/// Returns the last lines of a build, in which clients look for the image's id.
fn success(id: &str, names: &[String], is_quiet: bool, is_classic: bool) -> Vec<Value> {
    let texts = match is_quiet {
        true => vec![format!("{id}\n")],
        false => {
            let tagged = names.iter().map(|name| format!("Successfully tagged {}\n", familiar(name)));
            [format!("Successfully built {}\n", short_id(id))].into_iter().chain(tagged).collect()
        }
    };
    let image = if is_classic { json!({"aux": {"ID": id}}) } else { json!({"id": "moby.image.id", "aux": {"ID": id}}) };
    [image].into_iter().chain(texts.into_iter().map(|text| json!({"stream": text}))).collect()
}

/// Turns the connection of `POST /grpc` or `POST /session` into one of HTTP/2.
pub(super) fn upgrade(engine: &Engine, mut request: Request) -> Result<Response> {
    let upgrade = request.head.extensions.remove::<OnUpgrade>();
    let upgrade = upgrade.ok_or_else(|| Error::Invalid("this request needs the header Upgrade: h2c".to_owned()))?;
    let server = engine.builds()?.buildkit.clone();

    engine.spawn(async move {
        let Ok(stream) = upgrade.await.map(TokioIo::new) else { return };
        match request.path.as_str() {
            "session" => server.serve_session(request.head.headers, stream).await,
            _ => server.serve_grpc(stream).await,
        }
        drop(request.slot);
    });

    let mut response = response::empty(StatusCode::SWITCHING_PROTOCOLS);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static("h2c"));
    Ok(response)
}

pub(super) async fn prune(engine: &Engine, request: &Request) -> Result<Response> {
    // `docker system prune` passes its label filters on, and no record has a label.
    let filters = request.filters(&["id", "label", "label!", "type", "until"])?;
    let limits = ["keep-storage", "reserved-space", "max-used-space"].map(|name| request.number::<u64>(name));
    let options = PruneOptions {
        unused_for: Duration::from_nanos(time::now().saturating_sub(filters.until()?).try_into().unwrap_or(0)),
        keep_bytes: limits.into_iter().try_fold(0, |most, limit| limit.map(|limit| limit.unwrap_or(0).max(most)))?,
        kinds: filters.values("type").to_vec(),
        ids: filters.values("id").to_vec(),
    };

    let removed = match filters.allows_labels(&Default::default()) {
        true => engine.builds()?.builder.prune(options).await.map_err(Error::system("prune the build cache"))?,
        false => Vec::new(),
    };
    let (ids, bytes): (Vec<&str>, u64) =
        (removed.iter().map(|record| record.id.as_str()).collect(), removed.iter().map(|record| record.size).sum());
    Ok(response::ok(&json!({"CachesDeleted": ids, "SpaceReclaimed": bytes})))
}

/// Describes a record of the cache for `docker system df`.
pub(super) fn describe(record: &CacheRecord) -> Value {
    let since_1970 = record.last_used.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let last_used = time::format(since_1970.as_nanos().try_into().unwrap_or(0));
    json!({
        "ID": record.id,
        "Type": record.kind,
        "Description": record.description,
        "InUse": record.is_in_use,
        "Shared": false,
        "Size": record.size,
        "CreatedAt": last_used,
        "LastUsedAt": last_used,
        "UsageCount": 1,
    })
}
