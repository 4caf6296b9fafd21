//! A member of Bireme's store that speaks etcd's protocol. The bench runs itself to start it.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use api::meta::{Key, Resource, Uid};
use api::record::{Body, Header as ObjectHeader};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use seam::Seam;
use seam::socket::{Listener, Stream};
use serde_json::json;
use store::{Command, Role, Start, Store, StoreConfig, Transport, Write};
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::wire::{self, Header, KeyValue, Operation, Put, Range, RangeResponse, StatusRequest, Txn, WriteResponse};

/// Arguments: the directory, the address for clients, the address for members, and another member's address, if there
/// is one.
pub(crate) async fn run(arguments: &[String]) -> anyhow::Result<()> {
    let [dir, clients, address, join @ ..] = arguments else { anyhow::bail!("a member needs three arguments") };
    let seam = Seam::real();
    let listener = tokio::sync::Mutex::new(seam.sockets().listen(address).await?);
    let start = if join.is_empty() { Start::Bootstrap } else { Start::Join(join.to_vec()) };
    let transport: Arc<dyn Transport> = Arc::new(Tcp { seam: seam.clone(), listener });
    let config = StoreConfig {
        start,
        address: address.clone(),
        transport: Some(transport),
        ..StoreConfig::new(PathBuf::from(dir))
    };
    let store = Store::open(config, seam).await?;
    let clients: SocketAddr = clients.parse().context("an address for clients")?;
    let service = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        let store = store.clone();
        async move { Ok::<_, Infallible>(respond(store, request).await) }
    });
    Ok(tonic::transport::Server::builder().serve(clients, service).await?)
}

/// TCP without TLS, like etcd in this bench.
#[derive(Debug)]
struct Tcp {
    seam: Seam,
    listener: tokio::sync::Mutex<Listener>,
}

impl Transport for Tcp {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        self.seam.sockets().connect(address).boxed()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Stream>> {
        async { self.listener.lock().await.accept().await }.boxed()
    }
}

async fn respond(store: Store, request: http::Request<tonic::body::Body>) -> http::Response<tonic::body::Body> {
    match request.uri().path() {
        wire::PUT => {
            let put = |request: Request<Put>| write(store.clone(), vec![request.into_inner()]);
            Grpc::new(ProstCodec::default()).unary(tower::service_fn(put), request).await
        }
        wire::TXN => {
            let puts = |request: Request<Txn>| {
                let operations = request.into_inner().success.into_iter();
                write(
                    store.clone(),
                    operations.filter_map(|request| request.operation).map(|Operation::Put(put)| put).collect(),
                )
            };
            Grpc::new(ProstCodec::default()).unary(tower::service_fn(puts), request).await
        }
        wire::RANGE => {
            let range = |request: Request<Range>| read(store.clone(), request.into_inner());
            Grpc::new(ProstCodec::default()).unary(tower::service_fn(range), request).await
        }
        _ => {
            let status = |_: Request<StatusRequest>| status(store.clone());
            Grpc::new(ProstCodec::default()).unary(tower::service_fn(status), request).await
        }
    }
}

/// Reports the leader if this member leads and all members are voters.
async fn status(store: Store) -> Result<Response<WriteResponse>, Status> {
    let all_vote = store.members().await.iter().all(|member| member.role != Role::Learner);
    let leader = if all_vote && store.leadership().borrow().is_some() { store.id() } else { 0 };
    Ok(Response::new(WriteResponse { leader, ..write_response(&store, store.view().revision().0) }))
}

fn write_response(store: &Store, revision: u64) -> WriteResponse {
    let header = Header { member: store.id(), revision: revision.cast_signed() };
    WriteResponse { header: Some(header), leader: 0 }
}

fn key(name: &[u8]) -> Result<Key, Status> {
    let name = std::str::from_utf8(name).map_err(|error| Status::invalid_argument(error.to_string()))?;
    Key::new(&Resource::new("", "configmaps"), "default", name)
        .map_err(|error| Status::invalid_argument(error.to_string()))
}

async fn write(store: Store, puts: Vec<Put>) -> Result<Response<WriteResponse>, Status> {
    let writes = puts.into_iter().map(|Put { key: name, value }| {
        let key = key(&name)?;
        let header = ObjectHeader::plain(Uid::new(key.name()));
        let object = json!({"metadata": {"name": key.name()}, "data": {"value": String::from_utf8_lossy(&value)}});
        let body = Body::encode(&object).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Write::Put { key, header, body })
    });
    let writes = writes.collect::<Result<_, Status>>()?;
    let command = Command { request: store.new_request_id(), epoch: None, preconditions: Vec::new(), writes };
    let applied = store.propose(command).await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(Response::new(write_response(&store, applied.revision.0)))
}

async fn read(store: Store, range: Range) -> Result<Response<RangeResponse>, Status> {
    store.read_barrier().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let view = store.view();
    let record = view.get(&key(&range.key)?);
    let key_value = record.map(|record| {
        let mut value = Vec::with_capacity(record.body.len());
        record.body.write(record.revision, &mut value);
        KeyValue { key: range.key, value: Bytes::from(value) }
    });
    Ok(Response::new(RangeResponse {
        header: write_response(&store, view.revision().0).header,
        kvs: key_value.into_iter().collect(),
    }))
}
