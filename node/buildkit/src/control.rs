//! The service `Control`: builds, their progress, tunneled sessions and the cache.

use std::future::ready;
use std::sync::Arc;
use std::time::SystemTime;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tokio_util::io::ReaderStream;
use tonic::{Request, Response, Status, Streaming};

use crate::error::Error;
use crate::limits::{CHUNK_BYTES_MAX, PIPE_BYTES_MAX};
use crate::proto::control_server::Control;
use crate::proto::{
    BytesMessage, DiskUsageRequest, DiskUsageResponse, Empty, InfoResponse, ListWorkersResponse, PruneRequest,
    SolveRequest, SolveResponse, StatusRequest, StatusResponse, UsageRecord,
};
use crate::server::State;
use crate::{cache, session, solve, worker};

type Reply<T> = Result<Response<T>, Status>;
type Messages<T> = BoxStream<'static, Result<T, Status>>;

#[async_trait::async_trait]
impl Control for State {
    type StatusStream = Messages<StatusResponse>;
    type SessionStream = Messages<BytesMessage>;
    type PruneStream = Messages<UsageRecord>;

    async fn list_workers(self: Arc<Self>, _: Request<Empty>) -> Reply<ListWorkersResponse> {
        Ok(Response::new(ListWorkersResponse { records: vec![self.worker.record(&self.service.platforms())] }))
    }

    async fn info(self: Arc<Self>, _: Request<Empty>) -> Reply<InfoResponse> {
        Ok(Response::new(InfoResponse { version: Some(worker::version()) }))
    }

    async fn solve(self: Arc<Self>, request: Request<SolveRequest>) -> Reply<SolveResponse> {
        let exporter_response = solve::run(&self, request.get_ref()).await?;
        Ok(Response::new(SolveResponse { exporter_response }))
    }

    async fn status(self: Arc<Self>, request: Request<StatusRequest>) -> Reply<Self::StatusStream> {
        let build = self.builds.wait_for(&request.get_ref().r#ref).await?;
        Ok(Response::new(build.watch()?.map(Ok).boxed()))
    }

    /// Serves a session whose HTTP/2 connection is tunneled through this call.
    async fn session(self: Arc<Self>, request: Request<Streaming<BytesMessage>>) -> Reply<Self::SessionStream> {
        let (metadata, _, incoming) = request.into_parts();
        let (writer, written) = tokio::io::duplex(PIPE_BYTES_MAX);
        let tunnel = Box::new(tokio::io::join(session::reader(incoming), writer));
        let outgoing =
            ReaderStream::with_capacity(written, CHUNK_BYTES_MAX).map_ok(|data| BytesMessage { data }).err_into();

        // The response owns the session, so that both end when the client cancels the call.
        let served = async move { session::serve(&self.sessions, &metadata.into_headers(), tunnel).await };
        let failure = stream::once(served).filter_map(|outcome| ready(outcome.err().map(|error| Err(error.into()))));
        Ok(Response::new(stream::select(outgoing, failure).boxed()))
    }

    async fn disk_usage(self: Arc<Self>, request: Request<DiskUsageRequest>) -> Reply<DiskUsageResponse> {
        let records = cache::usage(request.get_ref(), self.service.cache_records().await, SystemTime::now())?;
        Ok(Response::new(DiskUsageResponse { records }))
    }

    async fn prune(self: Arc<Self>, request: Request<PruneRequest>) -> Reply<Self::PruneStream> {
        let removed = match cache::prune_options(request.get_ref(), self.service.cache_records().await)? {
            Some(options) => self.service.prune(options).await.map_err(Error::Build)?,
            None => Vec::new(),
        };
        Ok(Response::new(stream::iter(removed).map(UsageRecord::from).map(Ok).boxed()))
    }
}
