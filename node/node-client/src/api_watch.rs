//! Watches of API objects. Every watch of the agent goes through [`ApiWatch`], which retries after errors and turns a
//! relist into ordinary changes.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource};
use seam::Seam;
use serde::de::DeserializeOwned;
use std_ext::CollectBTree;

use crate::raw_object::{RawApi, RawObject};

/// Default wait before a failed list or watch is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// Namespace and name of an object. The namespace of a cluster-scoped object is empty.
pub type ObjectKey = (String, String);

/// A created, updated or deleted object.
#[derive(Debug)]
pub struct Change<K> {
    /// Namespace and name of the object.
    pub key: ObjectKey,
    /// Uid of the object.
    pub uid: String,
    /// The current object; `None` if it was deleted, or no longer matches the watch's selector.
    pub object: Option<Box<K>>,
}

/// An endless stream of batches of changes. Waiting for the next batch can be cancelled without losing a change.
///
/// The first batch is the complete initial list, even if that is empty. After it, a batch is a single watch event or a
/// complete relist. A relist begins with the deletions that the watch has missed, followed by all existing objects. So
/// whoever applies whole batches always has a state that the API had.
pub type Changes<K> = BoxStream<'static, Vec<Change<K>>>;

/// A watch that has not started yet. It parses objects as `K`.
#[derive(Debug)]
pub struct ApiWatch<K> {
    api: RawApi,
    config: watcher::Config,
    retry: Duration,
    parsed_as: PhantomData<fn() -> K>,
}

impl<K: DeserializeOwned + Send + 'static> ApiWatch<K> {
    /// Watches the objects of `api`. `K` may be any type that they can be parsed as, such as a subset of their fields.
    pub fn new(api: RawApi) -> Self {
        Self { api, config: watcher::Config::default(), retry: RETRY, parsed_as: PhantomData }
    }

    /// Watches the objects of kind `K` in the whole cluster.
    pub fn all(client: &Client) -> Self
    where
        K: Resource<DynamicType = ()>,
    {
        Self::new(RawApi::all::<K>(client))
    }

    /// Restricts the watch to the object with this name.
    pub fn named(self, name: &str) -> Self {
        self.fields(&format!("metadata.name={name}"))
    }

    /// Restricts the watch by a field selector.
    pub fn fields(self, selector: &str) -> Self {
        Self { config: self.config.fields(selector), ..self }
    }

    /// Restricts the watch by a label selector.
    pub fn labels(self, selector: &str) -> Self {
        Self { config: self.config.labels(selector), ..self }
    }

    /// Sets the wait after an error.
    pub fn retry_after(self, retry: Duration) -> Self {
        Self { retry, ..self }
    }

    /// Starts the watch, which skips versions of objects that cannot be parsed. It stops when the stream is dropped.
    pub fn start(self, seam: &Seam) -> Changes<K> {
        // Only parsing depends on `K`. The rest is compiled once.
        self.start_unparsed(seam).map(|batch| batch.into_iter().filter_map(Change::parse).collect()).boxed()
    }

    /// Starts the watch for a caller that must know of objects that cannot be parsed.
    pub fn start_unparsed(self, seam: &Seam) -> Changes<RawObject> {
        raw_changes(seam.clone(), self.api.0, self.config, self.retry)
    }
}

fn log_unparsable(kind: &str, (namespace, name): &ObjectKey, error: &kube::Error) {
    tracing::warn!(%error, kind, namespace, name, "cannot parse a watched object; ignoring this version of it");
}

fn raw_changes(seam: Seam, api: Api<RawObject>, config: watcher::Config, retry: Duration) -> Changes<RawObject> {
    let path = api.resource_url().to_owned();
    let events = watcher::watcher(api, config).boxed();
    let watch = RunningWatch { seam, path, retry, events, known: BTreeSet::new(), listed: Vec::new() };
    stream::unfold(watch, |mut watch| async move { Some((watch.next_batch().await?, watch)) }).boxed()
}

struct RunningWatch {
    seam: Seam,
    /// URL path of the resource, for the log.
    path: String,
    retry: Duration,
    events: BoxStream<'static, watcher::Result<Event<RawObject>>>,
    /// Objects that were reported and not deleted since.
    known: BTreeSet<ObjectId>,
    /// The pages of a list that is not complete yet.
    listed: Vec<Change<RawObject>>,
}

impl RunningWatch {
    async fn next_batch(&mut self) -> Option<Vec<Change<RawObject>>> {
        loop {
            match self.events.next().await? {
                Ok(Event::Init) => self.listed.clear(),
                Ok(Event::InitApply(object)) => self.listed.push(Change::of(object)),
                Ok(Event::InitDone) => return Some(self.finish_list()),
                Ok(Event::Apply(object)) => {
                    let change = Change::of(object);
                    self.known.insert(ObjectId::of(&change));
                    return Some(vec![change]);
                }
                Ok(Event::Delete(object)) => {
                    let change = Change { object: None, ..Change::of(object) };
                    self.known.remove(&ObjectId::of(&change));
                    return Some(vec![change]);
                }
                Err(error) => {
                    tracing::debug!(%error, path = self.path, "watch interrupted; retrying");
                    self.seam.sleep(self.retry).await;
                }
            }
        }
    }

    fn finish_list(&mut self) -> Vec<Change<RawObject>> {
        let listed = std::mem::take(&mut self.listed);
        let before = std::mem::replace(&mut self.known, listed.iter().map(ObjectId::of).collect_btree());

        // Deletions come first, because an object may have been created again under the same name.
        before.difference(&self.known).map(ObjectId::deletion).chain(listed).collect()
    }
}

impl Change<RawObject> {
    /// Parses the object as `K`. If that fails, it logs a warning and returns `None`.
    pub fn parse<K: DeserializeOwned>(self) -> Option<Change<K>> {
        let Self { key, uid, object } = self;
        let object = object.map(|object| object.parse().map(Box::new)).transpose();
        let object = object.inspect_err(|error| log_unparsable(std::any::type_name::<K>(), &key, error)).ok()?;
        Some(Change { key, uid, object })
    }

    fn of(mut object: RawObject) -> Self {
        let metadata = object.meta_mut();
        let key = (metadata.namespace.take().unwrap_or_default(), metadata.name.take().unwrap_or_default());
        Self { key, uid: metadata.uid.take().unwrap_or_default(), object: Some(Box::new(object)) }
    }
}

/// `NAMESPACE/NAME/UID` of an object. It is one string to save memory, since a node watches all Services.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ObjectId(Box<str>);

impl ObjectId {
    fn of(Change { key: (namespace, name), uid, .. }: &Change<RawObject>) -> Self {
        Self([namespace.as_str(), name, uid].join("/").into())
    }

    fn deletion(&self) -> Change<RawObject> {
        // The API allows no slash in namespaces and names.
        let mut parts = self.0.splitn(3, '/');
        let [namespace, name, uid] = std::array::from_fn(|_| parts.next().unwrap_or_default().to_owned());
        Change { key: (namespace, name), uid, object: None }
    }
}

#[cfg(test)]
mod tests;
