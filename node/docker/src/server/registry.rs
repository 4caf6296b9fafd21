//! Handlers that talk to registries: pull, push, login and the description of a remote image.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use registry_client::docker_config::DockerConfig;
use registry_client::{Credentials, Digest, Progress, PullError, Reference};
use runtime::images::pull::ImageError;
use runtime_contract::SandboxKind;
use serde_json::{Value, json};
use std_ext::error_chain;
use tokio::sync::{mpsc, oneshot};

use super::images::{check_platforms, reference, tags_in_repository};
use super::request::Request;
use super::response::{self, BodySender, JSON, Response};
use crate::engine::{Engine, short_id};
use crate::error::{Error, Result};
use crate::images::{digest_of, familiar, parse_reference};
use crate::model::{self, AuthConfig};
use crate::spec;

/// Decodes Base64 of either alphabet, with or without padding.
pub(super) fn decode_base64(text: &str) -> Result<Vec<u8>> {
    let text = text.trim().trim_end_matches('=').replace('-', "+").replace('_', "/");
    STANDARD_NO_PAD.decode(text).map_err(|_| Error::Invalid("the credentials are not in Base64".to_owned()))
}

/// Reads the credentials in an `AuthConfig`, which has the form of an entry of Docker's `config.json`.
fn read_credentials(auth: &Value) -> Result<Option<Credentials>> {
    let auth: AuthConfig = model::decode(auth.clone())?;
    if !auth.registrytoken.is_empty() {
        return Err(Error::unsupported("a registry token: log in with a user name and a password"));
    }
    let config = DockerConfig::parse_dockercfg(json!({"localhost": auth}).to_string().as_bytes());
    Ok(config.map_err(Error::system("read the credentials"))?.credentials(&parse_reference("localhost/any")?))
}

pub(super) fn credentials(request: &Request) -> Result<Option<Credentials>> {
    let header = request.head.headers.get("x-registry-auth").and_then(|header| header.to_str().ok());
    read_credentials(&model::parse(&decode_base64(header.unwrap_or_default())?)?)
}

/// Translates an error. Clients look for "repository does not exist" to tell a missing image from other failures.
fn pull_error(error: PullError) -> Error {
    match error {
        PullError::NotFound { reference, tried } => Error::NotFound(format!(
            "manifest for {} not found: the tag or the repository does not exist{tried}",
            familiar(&reference)
        )),
        PullError::Denied { reference, why } => Error::NotFound(format!(
            "pull access denied for {}, repository does not exist or may require 'docker login': {why}",
            familiar(&reference)
        )),
        other => Error::system("reach the image")(other),
    }
}

pub(super) async fn login(engine: &Engine, mut request: Request) -> Result<Response> {
    let body = request.json().await?;
    let auth: AuthConfig = model::decode(body.clone())?;
    let credentials =
        read_credentials(&body)?.ok_or_else(|| Error::Invalid("a user name and a password are required".to_owned()))?;
    let address = auth.serveraddress.trim_start_matches("https://").trim_start_matches("http://");
    let registry = address.split('/').next().filter(|host| !host.is_empty()).unwrap_or("docker.io");

    // A name without a dot or a port would count as a user of Docker Hub, which must not get these credentials.
    let reference = parse_reference(&format!("{registry}/login/check"))?;
    if reference.repository() != "login/check" {
        return Err(Error::invalid("registry", registry, "a host name with a dot or a port"));
    }
    match engine.runtime.images().client().check_login(&reference, &credentials).await {
        Ok(()) => Ok(response::ok(&json!({"Status": "Login Succeeded", "IdentityToken": ""}))),
        Err(PullError::Denied { why, .. }) => {
            Err(Error::Unauthorized(format!("login to {registry} failed: unauthorized: {why}")))
        }
        Err(error) => Err(Error::system(format!("log in to {registry}"))(error)),
    }
}

pub(super) async fn distribution(engine: &Engine, name: &str, request: &Request) -> Result<Response> {
    let (reference, credentials) = (parse_reference(name)?, credentials(request)?);
    let found =
        engine.runtime.images().client().distribution(&reference, credentials.as_ref()).await.map_err(pull_error)?;
    Ok(response::ok(&json!({"Descriptor": found.descriptor, "Platforms": found.platforms})))
}

/// The lines of a transfer. Its response is held back until the first one, so that an early failure has a status.
struct Report {
    body: BodySender,
    status: Option<oneshot::Sender<Result<()>>>,
}

impl Report {
    async fn send(&mut self, line: Value) {
        drop(self.status.take().map(|status| status.send(Ok(()))));
        self.body.send(response::line(&line)).await;
    }

    async fn fail(mut self, error: Error) {
        match self.status.take() {
            Some(status) => drop(status.send(Err(error))),
            None => self.body.send(response::error_line(&error)).await,
        }
    }

    /// Runs a transfer, and reports its progress as one row of the client's display, after an optional first line.
    async fn track<F: Future>(
        &mut self,
        mut heading: Option<Value>,
        (id, verb): (&str, &str),
        transfer: impl FnOnce(mpsc::Sender<Progress>) -> F,
    ) -> F::Output {
        let (sender, mut receiver) = mpsc::channel(1);
        let mut transfer = Box::pin(transfer(sender));
        loop {
            let Progress { done, total } = tokio::select! {
                Some(progress) = receiver.recv() => progress,
                result = &mut transfer => return result,
            };
            if let Some(heading) = heading.take() {
                self.send(heading).await;
            }
            // Other pulls may wait for this one, so a client that reads slowly only misses lines.
            self.body.offer(response::line(
                &json!({"status": verb, "id": id, "progressDetail": {"current": done, "total": total}}),
            ));
        }
    }
}

/// Returns the id of the row that shows the progress of a reference.
fn row_id(reference: &Reference) -> String {
    short_id(Digest::of(reference.to_string().as_bytes()).hex()).to_owned()
}

pub(super) async fn pull(engine: &Arc<Engine>, request: &Request) -> Result<Response> {
    let (name, tag) = (request.text("fromImage"), request.text("tag"));
    let (reference, credentials) = (reference(name, tag)?, credentials(request)?);
    let kind = spec::required_kind("", request.text("platform"))?;

    let is_repository = tag.is_empty() && !name.rsplit('/').next().unwrap_or_default().contains([':', '@']);
    let references = if is_repository {
        let tags = engine.runtime.images().client().tags(&reference, credentials.as_ref()).await.map_err(pull_error)?;
        tags.iter().map(|tag| reference.tagged(tag)).collect()
    } else {
        vec![reference]
    };

    let ((status, first_line), shared) = (oneshot::channel(), Arc::clone(engine));
    let response = response::produced(engine, JSON, move |body| async move {
        let mut report = Report { body, status: Some(status) };
        for reference in references {
            if let Err(error) = pull_one(&shared, &reference, kind, credentials.as_ref(), &mut report).await {
                report.fail(error).await;
                break;
            }
        }
        Ok(())
    });
    first_line.await.unwrap_or(Ok(())).map(|()| response)
}

async fn pull_one(
    engine: &Engine,
    reference: &Reference,
    kind: Option<SandboxKind>,
    credentials: Option<&Credentials>,
    report: &mut Report,
) -> Result<()> {
    let (store, name, row) = (engine.runtime.images(), reference.to_string(), row_id(reference));
    let earlier = store.get_for_kind(&name, kind).map(|stored| stored.image.id.clone());
    let heading = json!({"status": format!("Pulling from {}", reference.repository()), "id": reference.tag()});

    let pulled = report.track(Some(heading), (&row, "Downloading"), |progress| {
        store.pull_for_administrator(&name, kind, credentials, Some(progress))
    });
    let stored = pulled.await.map_err(|error| match error {
        ImageError::Pull(error) => pull_error(error),
        other => Error::system("pull the image")(other),
    })?;

    let (id, name) = (digest_of(&stored.image), familiar(&name));
    let is_new = earlier.as_ref() != Some(&stored.image.id);
    engine.publish_image("pull", name, name);
    if is_new {
        report.send(json!({"status": "Pull complete", "id": row, "progressDetail": {}})).await;
    }
    report.send(json!({"status": format!("Digest: {id}")})).await;
    let result = if is_new { "Downloaded newer image" } else { "Image is up to date" };
    report.send(json!({"status": format!("Status: {result} for {name}")})).await;
    Ok(())
}

pub(super) async fn push(engine: &Arc<Engine>, name: &str, request: &Request) -> Result<Response> {
    let (tag, credentials) = (request.text("tag"), credentials(request)?);
    let mut names = if tag.is_empty() { tags_in_repository(engine, name).await? } else { Vec::new() };
    if names.is_empty() {
        names.push(engine.image(&reference(name, tag)?.to_string()).await.and(reference(name, tag))?.to_string());
    }
    check_platforms(engine, &names, request).await?;

    let (shared, repository) = (Arc::clone(engine), name.to_owned());
    Ok(response::produced(engine, JSON, move |body| async move {
        let mut report = Report { body, status: None };
        report.send(json!({"status": format!("The push refers to repository [{repository}]")})).await;
        for name in names {
            if let Err(error) = push_one(&shared, &name, credentials.as_ref(), &mut report).await {
                report.fail(error).await;
                break;
            }
        }
        Ok(())
    }))
}

async fn push_one(engine: &Engine, name: &str, credentials: Option<&Credentials>, report: &mut Report) -> Result<()> {
    let (store, reference) = (engine.runtime.images(), parse_reference(name)?);
    let row = row_id(&reference);
    let pushed =
        report.track(None, (&row, "Pushing"), |progress| store.push(name, name, credentials, Some(progress))).await;
    let pushed = pushed.map_err(|error| Error::Invalid(error_chain(&error)))?;

    let (tag, digest) =
        (reference.tag().unwrap_or_default(), pushed.digest().map(ToString::to_string).unwrap_or_default());
    // Clients build the manifest's descriptor from the digest and this size.
    let manifest = pushed.digest().and_then(|digest| std::fs::metadata(store.blobs().path(digest)).ok());
    let size = manifest.map_or(0, |manifest| manifest.len());
    engine.publish_image("push", familiar(name), familiar(name));
    report.send(json!({"status": "Pushed", "id": row, "progressDetail": {}})).await;
    report.send(json!({"status": format!("{tag}: digest: {digest} size: {size}")})).await;
    report.send(json!({"progressDetail": {}, "aux": {"Tag": tag, "Digest": digest, "Size": size}})).await;
    Ok(())
}
