//! API objects as unparsed JSON.
//!
//! kube's `Api` and watcher are compiled once for every object type, together with that type's serde code for each
//! deserializer that they use. With [`RawObject`] they are compiled once in all, and responses that nobody reads are not
//! parsed.

use std::borrow::Cow;

use kube::api::{ApiResource, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::core::DynamicResourceScope;
use kube::{Api, Client, Error, Resource};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

/// An API object of any kind, as JSON.
///
/// It can be deserialized only directly from JSON text. In a watch event, `type` must therefore precede `object`, which
/// is the order that API servers write.
#[derive(Clone, Debug)]
pub struct RawObject {
    /// Only namespace, name, uid and resource version are set.
    metadata: Box<ObjectMeta>,
    json: Box<RawValue>,
}

impl RawObject {
    /// Parses the object.
    ///
    /// # Errors
    /// If it does not have the form of `K`.
    pub fn parse<K: DeserializeOwned>(&self) -> Result<K, Error> {
        serde_json::from_str(self.json.get()).map_err(Error::SerdeError)
    }
}

/// The fields that identify one version of an object.
#[derive(Deserialize)]
struct Header {
    #[serde(default)]
    metadata: HeaderMetadata,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct HeaderMetadata {
    namespace: Option<String>,
    name: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
}

impl<'de> Deserialize<'de> for RawObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer)?;
        let header: Header = serde_json::from_str(json.get()).map_err(D::Error::custom)?;

        let HeaderMetadata { namespace, name, uid, resource_version } = header.metadata;
        let metadata = ObjectMeta { namespace, name, uid, resource_version, ..ObjectMeta::default() };
        Ok(Self { metadata: Box::new(metadata), json })
    }
}

impl Serialize for RawObject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl Resource for RawObject {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.kind)
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.group)
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.version)
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.plural)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// A client for the objects of one resource.
#[derive(Debug)]
pub struct RawApi(pub Api<RawObject>);

impl RawApi {
    /// A client for a resource in one namespace, or in the whole cluster.
    pub fn new(client: &Client, resource: &ApiResource, namespace: Option<&str>) -> Self {
        Self(match namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, resource),
            None => Api::all_with(client.clone(), resource),
        })
    }

    /// A client for the objects of kind `K` in the whole cluster.
    pub fn all<K: Resource<DynamicType = ()>>(client: &Client) -> Self {
        Self::new(client, &ApiResource::erase::<K>(&()), None)
    }

    /// A client for the objects of kind `K` in a namespace.
    pub fn namespaced<K: Resource<DynamicType = ()>>(client: &Client, namespace: &str) -> Self {
        Self::new(client, &ApiResource::erase::<K>(&()), Some(namespace))
    }

    /// Gets and parses an object, if it exists.
    pub async fn get<K: DeserializeOwned>(&self, name: &str) -> Result<Option<K>, Error> {
        self.0.get_opt(name).await?.as_ref().map(RawObject::parse).transpose()
    }

    /// Lists the objects that match a field selector.
    pub(crate) async fn select(&self, fields: &str) -> Result<Vec<Value>, Error> {
        self.0.list(&ListParams::default().fields(fields)).await?.items.iter().map(RawObject::parse).collect()
    }

    /// Creates an object.
    pub async fn create(&self, object: Value) -> Result<RawObject, Error> {
        let json = serde_json::value::to_raw_value(&object).map_err(Error::SerdeError)?;
        self.0.create(&PostParams::default(), &RawObject { metadata: Box::default(), json }).await
    }

    /// Patches an object.
    pub async fn patch(&self, name: &str, patch: &Patch<Value>) -> Result<RawObject, Error> {
        self.0.patch(name, &PatchParams::default(), patch).await
    }

    /// Patches the status of an object.
    pub async fn patch_status(&self, name: &str, patch: &Patch<Value>) -> Result<RawObject, Error> {
        self.0.patch_status(name, &PatchParams::default(), patch).await
    }
}
