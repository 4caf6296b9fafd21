//! The kinds that the cluster serves: the built-in ones, and those of its CustomResourceDefinitions.

use std::collections::HashMap;
use std::sync::Arc;

use api::custom_definition;
use api::json;
use api::kind::{Conversion, ConversionFunctions, Kind};
use api::meta::{Resource, Revision};
use api::record::Record;
use api::spin_app;
use api::view::View;
use api_kinds::custom::compare_versions;
use parking_lot::RwLock;
use serde_json::Value;

/// The kinds of a definition.
#[derive(Clone, Debug, Default)]
struct CompiledDefinition {
    /// The revision that they were compiled from.
    revision: Revision,
    /// The served versions, the preferred one first.
    served: Arc<[Arc<Kind>]>,
    /// The storage version.
    stored: Option<Arc<Kind>>,
}

/// Finds kinds. Those of definitions are compiled on first use and whenever the definition changes, so a lookup always
/// agrees with the view that it gets.
#[derive(Debug, Default)]
pub(crate) struct ServedKinds {
    /// By the name of the definition.
    custom: RwLock<HashMap<Arc<str>, CompiledDefinition>>,
}

impl ServedKinds {
    /// The kind for the group (empty for core), version and plural of a URL.
    pub(crate) fn find(&self, view: &View, group: &str, version: &str, plural: &str) -> Option<Arc<Kind>> {
        let custom =
            || self.of_resource(view, group, plural)?.served.iter().find(|kind| *kind.version == *version).cloned();
        api_kinds::find(group, version, plural).cloned().or_else(custom)
    }

    /// The storage version of a resource.
    pub(crate) fn find_stored(&self, view: &View, resource: &Resource) -> Option<Arc<Kind>> {
        let Resource { group, plural } = resource;
        let custom = || self.of_resource(view, group, plural)?.stored;
        api_kinds::find_stored(group, plural).cloned().or_else(custom)
    }

    /// The storage version of a kind.
    pub(crate) fn stored(&self, view: &View, kind: &Arc<Kind>) -> Arc<Kind> {
        self.find_stored(view, &kind.stored_resource()).unwrap_or_else(|| Arc::clone(kind))
    }

    /// The version of a custom resource in which an object was written at this revision, if its definition has changed
    /// since: objects keep the fields with which they were written.
    pub(crate) fn changed_since(&self, view: &View, kind: &Kind, api_version: &str, at: Revision) -> Option<Arc<Kind>> {
        let definition = self.of_resource(view, &kind.group, &kind.plural)?;
        let mut versions = definition.stored.iter().chain(definition.served.iter());
        versions.find(|version| version.api_version() == api_version).filter(|_| at <= definition.revision).cloned()
    }

    /// All versions of a kind, in all groups.
    pub(crate) fn versions(&self, view: &View, kind: &Kind) -> Vec<Arc<Kind>> {
        if kind.custom.is_none() {
            return api_kinds::versions(kind).cloned().collect();
        }
        self.of_resource(view, &kind.group, &kind.plural).map(|kinds| kinds.served.to_vec()).unwrap_or_default()
    }

    /// All served kinds, the built-in ones first.
    pub(crate) fn all(&self, view: &View) -> Vec<Arc<Kind>> {
        let mut all = api_kinds::all().to_vec();
        for definition in custom_definition::all(view).chain(custom_definition::built_in(view, spin_app::GROUP)) {
            all.extend(self.compile(definition).served.iter().cloned());
        }
        self.forget_deleted(view);
        all
    }

    /// Whether the group is served in any version, without compiling anything.
    pub(crate) fn serves_group(view: &View, group: &str) -> bool {
        let is_built_in = api_kinds::all().iter().any(|kind| *kind.group == *group);
        is_built_in || group == spin_app::GROUP || custom_definition::of_group(view, group).next().is_some()
    }

    fn of_resource(&self, view: &View, group: &str, plural: &str) -> Option<CompiledDefinition> {
        Some(self.compile(custom_definition::find(view, &Resource::new(group, plural))?))
    }

    fn compile(&self, definition: &Record) -> CompiledDefinition {
        let name = definition.key.name();
        let known = self.custom.read().get(name).cloned();
        if let Some(known) = known.filter(|known| known.revision == definition.revision) {
            return known;
        }

        // No lock is held while compiling. Two requests may compile the same CRD, but neither waits for the other.
        let object = definition.body.decode::<Value>().ok().filter(custom_definition::is_established);
        let kinds = object.as_ref().map(api_kinds::custom::kinds).transpose().unwrap_or_else(|error| {
            tracing::warn!(name, ?error, "cannot serve the kinds of a CustomResourceDefinition");
            None
        });
        let compiled = match (object, kinds) {
            (Some(object), Some(kinds)) => with_conversions(&object, definition.revision, kinds),
            _ => CompiledDefinition::default(),
        };

        // A CRD that cannot be served is cached too, so that it is not compiled again for every request.
        let compiled = CompiledDefinition { revision: definition.revision, ..compiled };
        self.custom.write().insert(name.into(), compiled.clone());
        compiled
    }

    /// Frees the memory of definitions that are gone.
    fn forget_deleted(&self, view: &View) {
        let exists = |name: &str| {
            let resource = custom_definition::split_name(name).map(|(plural, group)| Resource::new(group, plural));
            resource.is_some_and(|resource| custom_definition::find(view, &resource).is_some())
        };
        self.custom.write().retain(|name, _| exists(name));
    }
}

/// Adds the conversions between the versions of a definition.
fn with_conversions(definition: &Value, revision: Revision, kinds: Vec<Kind>) -> CompiledDefinition {
    let versions = json::items(definition, "/spec/versions");
    let storage = versions.iter().find(|version| version["storage"] == true).map(|version| &version["name"]);
    let Some(stored) = kinds.iter().find(|kind| storage.is_some_and(|name| *name == *kind.version)).cloned() else {
        return CompiledDefinition::default();
    };

    // Objects keep the version and the fields with which they were written.
    let replaces_built_in = *stored.group == *spin_app::GROUP && revision != Revision::ZERO;
    let has_changed =
        replaces_built_in || definition["metadata"]["generation"].as_i64().is_some_and(|generation| generation > 1);
    let with_conversion = |kind: Kind| {
        let by_webhook = kind.custom.as_ref().is_some_and(|custom| custom.converter.is_some());
        let is_stored = kind.version == stored.version;
        let conversion = (!by_webhook && (has_changed || !is_stored)).then(|| Conversion {
            current_after: is_stored.then_some(revision),
            ..Conversion::of(&stored, ConversionFunctions::IDENTITY)
        });
        Arc::new(Kind { conversion, ..kind })
    };

    let mut served: Vec<Arc<Kind>> = kinds.into_iter().filter(is_served).map(with_conversion).collect();
    served.sort_by(|a, b| compare_versions(&b.version, &a.version));
    let stored = Arc::new(Kind { conversion: None, ..stored });
    CompiledDefinition { served: served.into(), stored: Some(stored), ..CompiledDefinition::default() }
}

/// Whether clients can use the version. The stored version may be withdrawn.
fn is_served(kind: &Kind) -> bool {
    kind.custom.as_ref().is_some_and(|custom| custom.served)
}
