//! All aggregated APIs, as the last change of the APIServices left them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::meta::Resource;
use api::record::Record;
use api::view::View;
use api_wire::openapi::{self, v2::ForeignParts};
use parking_lot::{Mutex, MutexGuard};
use rustls::client::ResolvesClientCert;
use tokio::sync::watch;

use super::api_service::{RemoteApi, ServiceReference};
use super::documents::RemoteDocuments;
use crate::cached_document::CachedDocument;
use crate::core::decode_record;

/// Group and plural of APIServices.
pub(super) const API_SERVICES: (&str, &str) = ("apiregistration.k8s.io", "apiservices");

/// Aggregated APIs with the documents of their servers.
#[derive(Debug)]
pub(crate) struct RemoteApis {
    certificate: Arc<dyn ResolvesClientCert>,
    apis: Mutex<BTreeMap<String, Entry>>,
    /// Names of APIServices whose server must be checked.
    due: watch::Sender<BTreeSet<String>>,
    /// Number of changes.
    generation: AtomicU64,
}

#[derive(Clone, Debug)]
struct Entry {
    api: Arc<RemoteApi>,
    documents: Option<Arc<RemoteDocuments>>,
}

impl RemoteApis {
    /// Reads all APIServices. `certificate` identifies this server as a front proxy.
    pub(crate) fn new(certificate: Arc<dyn ResolvesClientCert>, view: &View) -> Self {
        let apis =
            Self { certificate, apis: Mutex::default(), due: watch::Sender::default(), generation: AtomicU64::new(0) };
        apis.reload(view);
        apis
    }

    /// Reads all APIServices again.
    pub(crate) fn reload(&self, view: &View) {
        let (group, plural) = API_SERVICES;
        let records: Vec<_> = view.list(&Resource::new(group, plural), None).collect();
        self.lock().retain(|name, _| records.iter().any(|record| record.key.name() == name));
        records.into_iter().for_each(|record| self.update(record.key.name(), Some(record)));
    }

    /// The Service of an APIService and its TLS settings, which decide whether its server must be checked again.
    pub(super) fn spec_of(&self, name: &str) -> Option<(ServiceReference, String)> {
        self.lock().get(name).map(|entry| (entry.api.service.clone(), entry.api.trust.clone()))
    }

    /// The API of a group and version, if another server serves it at the moment.
    pub(crate) fn find(&self, group: &str, version: &str) -> Option<Arc<RemoteApi>> {
        let apis = self.lock();
        if apis.is_empty() {
            return None;
        }
        let api = &apis.get(&format!("{version}.{group}"))?.api;
        (api.is_available || !api.has_substitute()).then(|| Arc::clone(api))
    }

    /// Replaces or removes an APIService.
    pub(super) fn update(&self, name: &str, record: Option<&Record>) {
        let api_service = record.and_then(|record| decode_record(record).ok());
        let api = api_service.and_then(|object| RemoteApi::of(&object, Arc::clone(&self.certificate)));
        let mut apis = self.lock();
        match api {
            Some(api) => {
                let documents = apis.get(name).and_then(|entry| entry.documents.clone());
                apis.insert(name.to_owned(), Entry { api: Arc::new(api), documents });
            }
            // An API of this server.
            None if !apis.contains_key(name) => return,
            None => drop(apis.remove(name)),
        }
        drop(apis);
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Notes the documents of a server; `None` if it does not respond.
    pub(super) fn set_documents(&self, name: &str, documents: Option<RemoteDocuments>) {
        let mut apis = self.lock();
        let Some(entry) = apis.get_mut(name) else { return };
        let next = documents.or_else(|| entry.documents.as_ref().map(|last| last.to_stale()));
        if next.as_ref() != entry.documents.as_deref() {
            entry.documents = next.map(Arc::new);
            drop(apis);
            self.generation.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// A number that changes with everything that discovery shows.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// The OpenAPI documents of other servers, by path, such as `apis/figures.example/v1`.
    pub(crate) fn open_api_documents(&self) -> Vec<(String, Arc<CachedDocument>)> {
        let document = |(api, documents): (Arc<RemoteApi>, Option<Arc<RemoteDocuments>>)| {
            let document = documents?.open_api.clone()?;
            Some((openapi::group_version_path(&api.group, &api.version), document))
        };
        self.discoverable().into_iter().filter_map(document).collect()
    }

    /// The parts of OpenAPI documents of version 2 that describe the APIs of other servers.
    pub(crate) fn open_api_parts(&self) -> ForeignParts {
        let mut parts = ForeignParts::default();
        for (api, documents) in self.discoverable() {
            if let Some(document) = documents.and_then(|documents| documents.open_api_v2.clone()) {
                parts.add(&document, &api.path());
            }
        }
        parts
    }

    /// The OpenAPI document of a group and version of another server.
    pub(crate) fn open_api(&self, group: &str, version: &str) -> Option<Arc<CachedDocument>> {
        let path = openapi::group_version_path(group, version);
        self.open_api_documents().into_iter().find_map(|(known, document)| (known == path).then_some(document))
    }

    /// Has these checked, if any.
    pub(super) fn mark_due(&self, names: impl IntoIterator<Item = String>) {
        self.due.send_if_modified(|due| {
            let before = due.len();
            due.extend(names);
            due.len() > before
        });
    }

    /// Has all checked.
    pub(super) fn mark_all_due(&self) {
        self.mark_due(self.all().iter().map(|api| api.name.clone()));
    }

    /// Waits until some must be checked.
    pub(super) async fn due(&self) {
        // The sender lives as long as this.
        drop(self.due.subscribe().wait_for(|due| !due.is_empty()).await);
    }

    /// Takes those that must be checked.
    pub(super) fn take_due(&self) -> BTreeSet<String> {
        self.due.send_replace(BTreeSet::new())
    }

    /// All APIs.
    pub(super) fn all(&self) -> Vec<Arc<RemoteApi>> {
        self.lock().values().map(|entry| Arc::clone(&entry.api)).collect()
    }

    /// The APIs that discovery shows, with the documents of their servers; the highest priority first.
    pub(super) fn discoverable(&self) -> Vec<(Arc<RemoteApi>, Option<Arc<RemoteDocuments>>)> {
        let apis = self.lock();
        let visible = apis.values().filter(|entry| entry.api.is_available || !entry.api.has_substitute());
        let mut visible: Vec<_> = visible.map(|entry| (Arc::clone(&entry.api), entry.documents.clone())).collect();
        drop(apis);
        visible.sort_by(|(a, _), (b, _)| {
            let by_priority = b.priorities.0.cmp(&a.priorities.0);
            by_priority.then_with(|| a.group.cmp(&b.group)).then_with(|| b.priorities.1.cmp(&a.priorities.1))
        });
        visible
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.apis.lock()
    }
}
