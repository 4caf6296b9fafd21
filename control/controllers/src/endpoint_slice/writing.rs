//! The changes that bring stored slices to their content.

use std::collections::{BTreeMap, BTreeSet};

use api::change::Change;
use api::ip_family::IpFamily;
use api::meta::Resource;
use api::record::Record;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use serde_json::{Map, json};
use std_ext::CollectBTree;

use super::packing::SliceContent;
use super::service_pods::SelectingService;
use super::{MANAGED_BY, MANAGER, SERVICE_NAME, TRIGGER_TIME};
use crate::decision::DecodeError;
use crate::objects::{controller_reference, difference, hash, name_with_suffix, patch};

/// A stored slice, without its content.
pub(super) struct StoredSlice<'a> {
    pub(super) record: &'a Record,
    pub(super) family: String,
    has_trigger_time: bool,
}

impl<'a> StoredSlice<'a> {
    /// Reads a slice and its content.
    pub(super) fn read(record: &'a Record) -> Result<(Self, SliceContent), DecodeError> {
        let EndpointSlice { address_type: family, metadata, endpoints, ports } = record.decode()?;
        let has_trigger_time = metadata.annotations.iter().flatten().any(|(name, _)| name == TRIGGER_TIME);
        let content = SliceContent { ports: ports.unwrap_or_default(), endpoints: endpoints.unwrap_or_default() };
        Ok((Self { record, family, has_trigger_time }, content))
    }
}

/// Writes the slices of one Service.
pub(super) struct SliceWriter<'a> {
    service: &'a SelectingService<'a>,
    labels: BTreeMap<String, String>,
    /// Names of slices. A new one gets a name that depends on nothing but the Service and these, so that a repeated
    /// decision does not create it twice.
    names: BTreeSet<String>,
    is_first: bool,
}

impl<'a> SliceWriter<'a> {
    pub(super) fn new(service: &'a SelectingService<'a>, stored: &[(StoredSlice<'_>, SliceContent)]) -> Self {
        let mut labels = service.endpoint_labels();
        labels.insert(SERVICE_NAME.to_owned(), service.record.key.name().to_owned());
        labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
        let names = stored.iter().map(|(slice, _)| slice.record.key.name().to_owned()).collect_btree();
        Self { service, labels, names, is_first: stored.is_empty() }
    }

    pub(super) fn create(&mut self, family: IpFamily, content: &SliceContent) -> Change {
        let service = self.service.record;
        let trigger = if self.is_first { self.service.created() } else { self.trigger_time(&[], &content.endpoints) };
        let name = self.new_name(family);
        let mut object = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {
                "name": name,
                "generateName": format!("{}-", service.key.name()),
                "namespace": service.key.namespace(),
                "labels": self.labels,
                "ownerReferences": [controller_reference(service, "v1", "Service")],
            },
            "addressType": family.name(),
            "endpoints": content.endpoints,
            "ports": content.ports,
        });
        if let Some(trigger) = trigger {
            object["metadata"]["annotations"] = json!({TRIGGER_TIME: trigger});
        }
        Change::Create { resource: Resource::new("discovery.k8s.io", "endpointslices"), object }
    }

    /// The patch for a stored slice; `None` if it has the content.
    pub(super) fn update(&self, slice: &StoredSlice<'_>, old: &SliceContent, new: &SliceContent) -> Option<Change> {
        let labels = &slice.record.header.labels;
        let labels: BTreeMap<&str, &str> = labels.iter().map(|(name, value)| (&**name, &**value)).collect_btree();
        let labels = difference(&json!(labels), &json!(self.labels));
        let has_labels = labels.as_object().is_some_and(Map::is_empty);
        if old == new && has_labels {
            return None;
        }
        let mut changes = json!({"endpoints": new.endpoints, "ports": new.ports, "metadata": {"labels": labels}});
        let trigger = self.trigger_time(&old.endpoints, &new.endpoints);
        if slice.has_trigger_time || trigger.is_some() {
            changes["metadata"]["annotations"] = json!({TRIGGER_TIME: trigger});
        }
        Some(patch(slice.record, None, changes))
    }

    fn new_name(&mut self, family: IpFamily) -> String {
        let service = self.service.record;
        let numbers = (0..=self.names.len()).map(|nth| nth.to_string());
        let name = |nth: String| {
            let suffix = hash(&[service.header.uid.as_str(), family.name(), &nth], 5);
            name_with_suffix(service.key.name(), &suffix)
        };
        let free = numbers.map(name).find(|name| !self.names.contains(name)).unwrap_or_default();
        self.names.insert(free.clone());
        free
    }

    /// The time of the first change among the pods whose endpoints differ.
    fn trigger_time(&self, old: &[Endpoint], new: &[Endpoint]) -> Option<String> {
        let shown = |endpoint: &Endpoint| {
            let pod = endpoint.target_ref.as_ref().and_then(|pod| pod.name.clone());
            // Only readiness has a time.
            (pod, endpoint.addresses.clone(), endpoint.conditions.as_ref().and_then(|conditions| conditions.serving))
        };
        let old: Vec<_> = old.iter().map(shown).collect();
        let changed = new.iter().map(shown).filter(|endpoint| !old.contains(endpoint)).filter_map(|(pod, ..)| pod);
        let changed: BTreeSet<String> = changed.collect_btree();
        self.service.first_change(|pod| changed.contains(pod.record.key.name()))
    }
}
