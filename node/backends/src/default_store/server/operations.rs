//! Executes the requests of one connection.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinHandle;

use crate::blobs::{BlobStore, Content};
use crate::default_store::DefaultStore;
use crate::default_store::embedded::EmbeddedStore;
use crate::default_store::protocol::{
    BlobOperation, Handle, HandleOperation, KeyValueOperation, MAX_HANDLES, Operation, Resource, StoreResult,
};
use crate::key_value::KeyValueStore;
use crate::sql::SqliteConnection;
use crate::{Error, Result};

/// The resource of a handle.
enum Opened {
    Database(Box<dyn SqliteConnection>),
    Download(Content),
    /// The chunks for a running write; `None` ends them.
    Upload(mpsc::Sender<Option<Bytes>>, JoinHandle<Result<()>>),
}

/// The handles of a connection. Each is empty until its resource is open, and after it has ended.
#[derive(Default)]
pub(super) struct Handles(HashMap<Handle, Arc<Mutex<Option<Opened>>>>);

impl Handles {
    pub(super) fn close(&mut self, handle: Handle) {
        self.0.remove(&handle);
    }

    /// Starts an operation. Its handle is registered at once, so that a `Close` right behind it finds the handle.
    pub(super) fn start(
        &mut self,
        store: &Arc<EmbeddedStore>,
        id: u64,
        operation: Operation,
    ) -> BoxFuture<'static, Result<StoreResult>> {
        let store = Arc::clone(store);
        match operation {
            Operation::KeyValue { label, operation } => {
                async move { key_value(&*store.key_value(&label).await?, operation).await }.boxed()
            }
            Operation::Blobs { container, operation } => {
                async move { blobs(&*store.blobs().await?, &container, operation).await }.boxed()
            }
            Operation::Open(_) if self.0.len() >= MAX_HANDLES => {
                let cause = format!("this container has {MAX_HANDLES} databases and blobs open, which is the maximum");
                std::future::ready(Err(Error::failed("open a database or a blob", cause))).boxed()
            }
            Operation::Open(resource) => {
                let slot = Arc::clone(self.0.entry(id).or_default());
                async move {
                    let (opened, answer) = open(&store, resource).await?;
                    *slot.lock().await = Some(opened);
                    Ok(answer)
                }
                .boxed()
            }
            Operation::Use(handle, operation) => {
                let slot = self.0.get(&handle).cloned().unwrap_or_default();
                async move { use_handle(&mut *slot.lock().await, operation).await }.boxed()
            }
            Operation::Close(_) => std::future::ready(Ok(StoreResult::Done)).boxed(),
        }
    }
}

async fn key_value(store: &dyn KeyValueStore, operation: KeyValueOperation) -> Result<StoreResult> {
    match operation {
        KeyValueOperation::Entry(key) => {
            Ok(StoreResult::Entry(store.entry(&key).await?.map(|entry| (entry.value.into(), entry.version))))
        }
        KeyValueOperation::Exists(key) => store.exists(&key).await.map(StoreResult::Bool),
        KeyValueOperation::Keys { prefix, cursor } => store.keys(&prefix, cursor).await.map(StoreResult::Keys),
        KeyValueOperation::Set { key, value, ttl, condition: None } => {
            store.set(&key, value.into(), ttl).await.map(done)
        }
        KeyValueOperation::Set { key, value, ttl, condition: Some(condition) } => {
            store.set_if(&key, value.into(), ttl, condition).await.map(StoreResult::Bool)
        }
        KeyValueOperation::Increment(key, delta) => store.increment(&key, delta).await.map(StoreResult::Counter),
        KeyValueOperation::SetMany(entries) => {
            store.set_many(entries.into_iter().map(|(key, value)| (key, value.into())).collect()).await.map(done)
        }
        KeyValueOperation::DeleteMany(keys) => store.delete_many(&keys).await.map(done),
    }
}

async fn blobs(store: &dyn BlobStore, container: &str, operation: BlobOperation) -> Result<StoreResult> {
    match operation {
        BlobOperation::CreateContainer => store.create_container(container).await.map(done),
        BlobOperation::ContainerCreatedAt => store.container_created_at(container).await.map(StoreResult::Time),
        BlobOperation::DeleteContainer => store.delete_container(container).await.map(done),
        BlobOperation::List { after } => store.list(container, after.as_deref()).await.map(StoreResult::Names),
        BlobOperation::Metadata(object) => store.metadata(container, &object).await.map(StoreResult::Metadata),
        BlobOperation::Delete(object) => store.delete(container, &object).await.map(done),
    }
}

async fn open(store: &EmbeddedStore, resource: Resource) -> Result<(Opened, StoreResult)> {
    match resource {
        Resource::Database { label } => Ok((Opened::Database(store.sqlite(&label).await?), StoreResult::Done)),
        Resource::Download { container, object, start, end } => {
            let (length, content) = store.blobs().await?.read(&container, &object, start..end).await?;
            Ok((Opened::Download(content), StoreResult::Length(length)))
        }
        Resource::Upload { container, object } => {
            let (chunks, mut received) = mpsc::channel::<Option<Bytes>>(1);
            let aborted = || Some(Err(Error::failed("write the object", "the client aborted")));
            let content = futures::stream::poll_fn(move |context| {
                received.poll_recv(context).map(|chunk| chunk.map_or_else(aborted, |chunk| chunk.map(Ok)))
            });

            let blobs = store.blobs().await?;
            let write = tokio::spawn(async move { blobs.write(&container, &object, content.boxed()).await });
            Ok((Opened::Upload(chunks, write), StoreResult::Done))
        }
    }
}

async fn use_handle(slot: &mut Option<Opened>, operation: HandleOperation) -> Result<StoreResult> {
    match (slot.as_mut(), operation) {
        (Some(Opened::Database(database)), HandleOperation::Execute(statement, parameters)) => {
            return database.execute(statement, parameters).await.map(StoreResult::Rows);
        }
        (Some(Opened::Download(content)), HandleOperation::Read) => {
            return content.next().await.transpose().map(StoreResult::Chunk);
        }
        (Some(Opened::Upload(chunks, _)), HandleOperation::Write(chunk)) => {
            let sent = chunks.send(Some(chunk)).await;
            if sent.is_ok() {
                return Ok(StoreResult::Done);
            }
        }
        (Some(Opened::Upload(chunks, _)), HandleOperation::Commit) => drop(chunks.send(None).await),
        _ => {}
    }

    // The upload is complete, or its write has failed.
    let Some(Opened::Upload(_, write)) = slot.take() else {
        return Err(Error::InvalidArgument("the handle is not open for this operation".to_owned()));
    };
    write.await.map_err(|error| Error::failed("write the object", error))?.map(done)
}

fn done((): ()) -> StoreResult {
    StoreResult::Done
}
