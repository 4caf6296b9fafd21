//! The life of a build. The call `Control.Solve` owns it and does all its work, so cancelling that call leaves nothing
//! behind. The other calls reach it through a [`BuildHandle`].

use std::collections::BTreeMap;
use std::sync::Arc;

use builder::contract::{Built, Client, Progress};
use futures::Stream;
use std_ext::CollectBTree;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::export::Exporter;
use crate::limits::{ARRIVAL_WAIT_MAX, QUEUED_CALLS_MAX, QUEUED_EVENTS_MAX, RETURN_WAIT_MAX};
use crate::options::{self, Action, Origin};
use crate::outputs::Destination;
use crate::proto::frontend::{self, ReturnRequest, SolveResult};
use crate::proto::{SolveRequest, StatusResponse};
use crate::rendezvous::Registration;
use crate::server::State;
use crate::session::SessionClient;
use crate::{check, linked, outputs, progress};

/// The access of other calls to a build in progress.
#[derive(Clone, Debug)]
pub(crate) struct BuildHandle {
    calls: mpsc::Sender<BridgeCall>,
    watchers: mpsc::Sender<Progress>,
    ended: CancellationToken,
}

#[derive(Debug)]
enum BridgeCall {
    Solve(frontend::SolveRequest, oneshot::Sender<Result<SolveResult, Error>>),
    Return(ReturnRequest),
}

impl BuildHandle {
    /// Returns the progress of the build, which ends with it. A build has one watcher.
    pub(crate) fn watch(&self) -> Result<impl Stream<Item = StatusResponse> + use<>, Error> {
        let (sender, events) = mpsc::channel(QUEUED_EVENTS_MAX);
        self.watchers.try_send(sender).map_err(|_| Error::TooMany { kind: "progress stream", limit: 1 })?;
        Ok(progress::stream(events, self.ended.clone()))
    }

    /// Runs a frontend. Dropping the future cancels it.
    pub(crate) async fn solve(&self, request: frontend::SolveRequest) -> Result<SolveResult, Error> {
        let (reply, result) = oneshot::channel();
        self.calls.send(BridgeCall::Solve(request, reply)).await.map_err(|_| Error::Canceled)?;
        result.await.map_err(|_| Error::Canceled)?
    }

    /// Hands over the result to export, or the error with which the build fails.
    pub(crate) async fn finish(&self, request: ReturnRequest) -> Result<(), Error> {
        self.calls.send(BridgeCall::Return(request)).await.map_err(|_| Error::Canceled)
    }
}

/// Runs a build and exports its result. Returns the metadata for `--iidfile` and `--metadata-file`.
pub(crate) async fn run(state: &Arc<State>, request: &SolveRequest) -> Result<BTreeMap<String, String>, Error> {
    let (calls, mut bridge) = mpsc::channel(QUEUED_CALLS_MAX);
    let (watchers, watcher) = mpsc::channel(1);
    let ended = CancellationToken::new();
    let _end_of_progress = ended.clone().drop_guard();
    let _registration = state.builds.register(&request.r#ref, BuildHandle { calls, watchers, ended })?;

    // A short build could otherwise end before its Status call arrives, and the client would wait for that in vain.
    let progress = first_watcher(watcher).await?;
    let mut build = Build { state, request, progress, destinations: Vec::new(), results: Vec::new() };
    let result = if request.frontend.is_empty() && request.definition.is_none() {
        build.serve_bridge(&mut bridge).await?
    } else {
        build.solve(&direct_request(request)).await?
    };

    // Probes and checks have nothing to export.
    let Some(reference) = result.r#ref.filter(|reference| !reference.id.is_empty()) else {
        let as_text = |(key, value): (String, bytes::Bytes)| (key, String::from_utf8_lossy(&value).into_owned());
        return Ok(result.metadata.into_iter().map(as_text).collect_btree());
    };
    let built = state.results.get(&reference.id).ok_or(Error::UnknownResult(reference.id))?;
    let session = state.sessions.wait_for(&request.session).await?;
    let client = Arc::new(SessionClient::new(session.clone(), BTreeMap::new()));
    let exporter = Exporter { service: &*state.service, built, session, client, progress: build.progress.clone() };
    exporter.export_all(build.destinations).await
}

async fn first_watcher(mut watchers: mpsc::Receiver<Progress>) -> Result<Progress, Error> {
    let watcher = timeout(ARRIVAL_WAIT_MAX, watchers.recv()).await.ok().flatten();
    watcher.ok_or_else(|| Error::Timeout { awaited: "Status call".to_owned(), limit: ARRIVAL_WAIT_MAX })
}

/// Returns the bridge call that is equivalent to a request that names its frontend itself.
fn direct_request(request: &SolveRequest) -> frontend::SolveRequest {
    frontend::SolveRequest {
        frontend: request.frontend.clone(),
        frontend_options: request.frontend_attrs.clone(),
        frontend_inputs: request.frontend_inputs.clone(),
        ..Default::default()
    }
}

/// A build before its export.
struct Build<'a> {
    state: &'a State,
    request: &'a SolveRequest,
    progress: Progress,
    destinations: Vec<Destination>,
    results: Vec<Registration<'a, Built>>,
}

impl Build<'_> {
    /// Answers bridge calls until the client returns a result.
    async fn serve_bridge(&mut self, calls: &mut mpsc::Receiver<BridgeCall>) -> Result<SolveResult, Error> {
        let mut limit = ARRIVAL_WAIT_MAX;
        loop {
            let call = timeout(limit, calls.recv()).await.ok().flatten();
            match call.ok_or_else(|| Error::Timeout { awaited: "Solve or Return call".to_owned(), limit })? {
                BridgeCall::Return(ReturnRequest { error: Some(error), .. }) => return Err(Error::Returned(error)),
                BridgeCall::Return(ReturnRequest { result, .. }) => return Ok(result.unwrap_or_default()),
                BridgeCall::Solve(request, mut reply) => tokio::select! {
                    result = self.solve(&request) => drop(reply.send(result)),
                    () = reply.closed() => return Err(Error::Canceled),
                },
            }
            limit = RETURN_WAIT_MAX;
        }
    }

    /// Builds or checks a Dockerfile.
    async fn solve(&mut self, call: &frontend::SolveRequest) -> Result<SolveResult, Error> {
        if call.frontend.is_empty() {
            return Err(if self.request.internal { Error::RemoteFile } else { Error::llb() });
        }

        // Outputs are refused here, not earlier: a client sends its bridge calls even if the build has ended, and waits.
        self.refuse_source_policy().await?;
        let outputs = outputs::parse(self.request)?;
        self.destinations = outputs.destinations;

        let session = self.state.sessions.wait_for(&self.request.session).await?;
        let origin = Origin {
            shared_key: session.shared_key(),
            entitlements: &self.request.entitlements,
            cache_imports: self.request.cache.as_ref().map_or(&[], |cache| &cache.imports),
            results: &self.state.results,
        };
        let parsed = options::parse(call, &origin)?;
        progress::warn(&self.progress, [parsed.warnings, outputs.warnings].concat()).await;

        let mut shared_sessions = BTreeMap::new();
        for (directory, id) in parsed.shared_sessions {
            shared_sessions.insert(directory, self.state.sessions.wait_for(&id).await?);
        }
        let client: Arc<dyn Client> = Arc::new(SessionClient::new(session, shared_sessions));

        let (service, progress) = (&self.state.service, self.progress.clone());
        match parsed.action {
            Action::Check => Ok(check::result(&service.check(parsed.request, client, progress).await?)),
            Action::Build => {
                let built = service.build(parsed.request, client, progress).await?;
                let id = uuid::Uuid::new_v4().simple().to_string();
                self.results.push(self.state.results.register(&id, built)?);
                Ok(SolveResult { r#ref: Some(linked::reference(id)), ..Default::default() })
            }
        }
    }

    async fn refuse_source_policy(&self) -> Result<(), Error> {
        let SolveRequest { source_policy, source_policy_session: verifier, proxy_network, .. } = self.request;
        let has_rules = source_policy.as_ref().is_some_and(|policy| !policy.rules.is_empty());
        let has_verifier =
            !verifier.is_empty() && self.state.sessions.wait_for(verifier).await?.has_source_policy().await;
        if has_rules || has_verifier || *proxy_network { Err(Error::source_policy()) } else { Ok(()) }
    }
}
