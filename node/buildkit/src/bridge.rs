//! The service `LLBBridge`, through which a client steers a build that `Control.Solve` has opened.

use std::sync::Arc;

use tonic::{Request, Response, Status};

use crate::error::Error;
use crate::proto::Empty;
use crate::proto::frontend::llb_bridge_server::LlbBridge;
use crate::proto::frontend::{PongResponse, ReturnRequest, SolveRequest, SolveResponse};
use crate::server::State;
use crate::solve::BuildHandle;
use crate::worker;

const BUILD_ID_HEADER: &str = "buildkit-controlapi-buildid";

#[async_trait::async_trait]
impl LlbBridge for State {
    async fn ping(self: Arc<Self>, _: Request<Empty>) -> Result<Response<PongResponse>, Status> {
        Ok(Response::new(worker::capabilities(self.worker.record(&self.service.platforms()))))
    }

    async fn solve(self: Arc<Self>, request: Request<SolveRequest>) -> Result<Response<SolveResponse>, Status> {
        let result = build_of(&self, &request).await?.solve(request.into_inner()).await?;
        Ok(Response::new(SolveResponse { result: Some(result) }))
    }

    /// Does nothing: unlike BuildKit's, a result is complete when it is returned.
    async fn evaluate(self: Arc<Self>, _: Request<Empty>) -> Result<Response<Empty>, Status> {
        Ok(Response::new(Empty {}))
    }

    async fn r#return(self: Arc<Self>, request: Request<ReturnRequest>) -> Result<Response<Empty>, Status> {
        build_of(&self, &request).await?.finish(request.into_inner()).await?;
        Ok(Response::new(Empty {}))
    }
}

/// Finds the build that a call belongs to.
async fn build_of<T>(state: &State, request: &Request<T>) -> Result<BuildHandle, Error> {
    let id = request.metadata().get(BUILD_ID_HEADER).and_then(|id| id.to_str().ok());
    state.builds.wait_for(id.ok_or_else(|| Error::invalid(BUILD_ID_HEADER, "", "the id of a build"))?).await
}
