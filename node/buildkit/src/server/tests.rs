//! Tests of a build that names its frontend in `Control.Solve`, which buildx never does.

use std::future::pending;
use std::pin::pin;

use builder::contract::{
    BuildError, BuildRequest, CacheRecord, Client, Event, Exported, ManifestSummary, Output, Progress, PruneOptions,
};
use futures::StreamExt;

use super::*;
use crate::proto::SolveRequest;
use crate::solve;

/// A builder with one step, which never ends for the target `endless`.
#[derive(Debug)]
struct OneStep;

#[async_trait::async_trait]
impl BuildService for OneStep {
    fn platforms(&self) -> Vec<String> {
        Vec::new()
    }

    async fn build(&self, request: BuildRequest, _: Arc<dyn Client>, progress: Progress) -> Result<Built, BuildError> {
        progress.send(Event::Started { task: 1, name: "step".into() }).await.unwrap();
        if request.target.as_deref() == Some("endless") {
            pending::<()>().await;
        }
        progress.send(Event::Finished { task: 1, is_cached: false, error: None }).await.unwrap();
        Ok(Built(Arc::new(())))
    }

    async fn check(&self, _: BuildRequest, _: Arc<dyn Client>, _: Progress) -> Result<Vec<String>, BuildError> {
        unreachable!()
    }

    async fn export(&self, _: &Built, _: Output, _: Arc<dyn Client>, _: Progress) -> Result<Exported, BuildError> {
        let manifest = ManifestSummary { media_type: "type".into(), digest: "sha256:00".into(), size: 1 };
        Ok(Exported { manifest: Some(manifest), files: Vec::new() })
    }

    async fn cache_records(&self) -> Vec<CacheRecord> {
        unreachable!()
    }

    async fn prune(&self, _: PruneOptions) -> Result<Vec<CacheRecord>, BuildError> {
        unreachable!()
    }
}

/// Returns a server with a silent session, the client's end of that session, and a request that uses it.
fn setup(target: &str) -> (Arc<State>, impl Connection + use<>, SolveRequest) {
    let server = Server::new(Arc::new(OneStep), Worker { id: "node".into(), host_gateway: String::new() });
    let state = server.0.clone();
    let (client, stream) = tokio::io::duplex(4096);
    let headers = HeaderMap::from_iter([("x-docker-expose-session-uuid".parse().unwrap(), "s".parse().unwrap())]);
    tokio::spawn(async move { server.serve_session(headers, stream).await });

    let request = SolveRequest {
        r#ref: "b".into(),
        session: "s".into(),
        frontend: "dockerfile.v0".into(),
        frontend_attrs: [("target".into(), target.into())].into(),
        exporter: "moby".into(),
        ..Default::default()
    };
    (state, client, request)
}

#[tokio::test]
async fn a_direct_request_is_built_and_exported() {
    let (state, _client, request) = setup("last");
    let watch = async { state.builds.wait_for("b").await.unwrap().watch().unwrap().collect::<Vec<_>>().await };

    let (messages, metadata) = tokio::join!(watch, solve::run(&state, &request));
    assert_eq!(metadata.unwrap()["containerimage.digest"], "sha256:00");
    assert!(messages.last().unwrap().vertexes.last().unwrap().completed.is_some());
    assert!(state.builds.get("b").is_none());
}

#[tokio::test]
async fn a_dropped_build_ends_its_progress_and_leaves_nothing() {
    let (state, _client, request) = setup("endless");
    let mut build = Box::pin(solve::run(&state, &request));
    assert!(futures::poll!(&mut build).is_pending());
    let mut progress = pin!(state.builds.get("b").unwrap().watch().unwrap());
    tokio::select! {
        _ = &mut build => panic!("the build has ended"),
        started = progress.next() => assert!(started.is_some()),
    }

    drop(build);
    assert_eq!(progress.next().await.unwrap().vertexes[0].error, "context canceled");
    assert!(progress.next().await.is_none());
    assert!(state.builds.get("b").is_none());
}
