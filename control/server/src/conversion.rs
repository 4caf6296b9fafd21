//! Conversion of custom resources between their versions by a webhook.
//!
//! Objects of such kinds are converted where they leave the store and where they enter it, so rules, patches and field
//! managers work on the version of the request. The versions of all other kinds are converted without a call: see
//! [`api::kind::Conversion`].

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use api::header;
use api::kind::{ConversionWebhook, Kind};
use api::meta::Key;
use api::record::{Body, Record};
use api::status::Status;
use api::view::View;
use api_wire::conversion_review::converted_objects;
use futures::FutureExt;
use serde_json::{Value, json};
use store::Write;

use crate::core::{Core, decode_record};

/// Longest call; as kube-apiserver.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Most objects in one call, so that a long list does not become one long request.
pub(crate) const BATCH: usize = 500;
/// `apiVersion` of the reviews that this server sends.
const REVIEW_VERSION: &str = "apiextensions.k8s.io/v1";

impl Core {
    /// The object of a record, in the version of the kind if a webhook converts it, else in the storage version.
    ///
    /// # Errors
    /// 500 if the webhook fails.
    pub(crate) async fn decode_for(&self, kind: &Kind, record: &Record) -> Result<Value, Status> {
        if !needs_webhook(kind) {
            let mut object = decode_record(record)?;
            // The CRD may have got another storage version since the object was written.
            if kind.custom.is_some() {
                let stored = kind.conversion.as_ref().map(|conversion| conversion.api_version.to_string());
                object["apiVersion"] = stored.unwrap_or_else(|| kind.api_version()).into();
            }
            return Ok(object);
        }
        let (object, _) = self.decode_by_schema(&self.store.view(), kind, record)?;
        self.convert_by_webhook(kind, object).await
    }

    /// An object in the version of the kind if a webhook converts those, and else as it is.
    ///
    /// # Errors
    /// 500 if the webhook fails.
    pub(crate) async fn convert_by_webhook(&self, kind: &Kind, object: Value) -> Result<Value, Status> {
        match converter(kind).filter(|_| object["apiVersion"] != kind.api_version()) {
            // Boxed: few requests need it, and its future is large.
            Some(webhook) => self.convert_one(kind, webhook, object).boxed().await,
            None => Ok(object),
        }
    }

    /// The write of an object, which is converted to the storage version if a webhook does that.
    ///
    /// # Errors
    /// 500 if the webhook fails; 413 if the object is too large.
    pub(crate) async fn encode_for_store(&self, kind: &Arc<Kind>, key: &Key, object: &Value) -> Result<Write, Status> {
        let Some(webhook) = converter(kind) else { return Self::encode_write(kind, key, object) };
        let stored = self.kinds.stored(&self.store.view(), kind);
        if object["apiVersion"] == stored.api_version() {
            return Self::encode_write(kind, key, object);
        }
        let converted = self.convert_one(&stored, webhook, object.clone()).await?;
        Self::encode_write(kind, key, &converted)
    }

    /// Whether a record has the storage version and all defaults, so that a write without a change can be left out.
    /// Other records are brought up to date by such writes, as storage migrators expect.
    pub(crate) fn is_up_to_date(&self, kind: &Arc<Kind>, record: &Record) -> Result<bool, Status> {
        if kind.custom.is_none() {
            return Ok(true);
        }
        let view = self.store.view();
        if converter(kind).is_none() {
            return Ok(record.body.has_api_version(&self.kinds.stored(&view, kind).api_version()));
        }

        let (object, has_changed) = self.decode_by_schema(&view, kind, record)?;
        Ok(!has_changed && object["apiVersion"] == self.kinds.stored(&view, kind).api_version())
    }

    /// The records with their objects in the version of the kind, if a webhook converts them.
    ///
    /// # Errors
    /// 500 if the webhook fails.
    pub(crate) async fn convert_records(
        &self,
        kind: &Kind,
        mut records: Vec<Arc<Record>>,
    ) -> Result<Vec<Arc<Record>>, Status> {
        let Some(webhook) = converter(kind) else { return Ok(records) };
        let (version, view) = (kind.api_version(), self.store.view());
        let mut foreign = Vec::new();
        for (index, record) in records.iter_mut().enumerate() {
            let (object, has_changed) = self.decode_by_schema(&view, kind, record)?;
            if object["apiVersion"] != version {
                foreign.push((index, object));
            } else if has_changed {
                *record = with_object(kind, record, &object)?;
            }
        }
        while !foreign.is_empty() {
            let batch = foreign.split_off(foreign.len().saturating_sub(BATCH));
            let (indexes, objects): (Vec<usize>, Vec<Value>) = batch.into_iter().unzip();
            let converted = self.convert(kind, webhook, objects).await?;
            for (index, object) in indexes.into_iter().zip(converted) {
                let Some(record) = records.get_mut(index) else { continue };
                *record = with_object(kind, record, &object)?;
            }
        }
        Ok(records)
    }

    /// The object of a record, with the fields and defaults that the schema of its version has now, and whether that has
    /// changed it.
    fn decode_by_schema(&self, view: &View, kind: &Kind, record: &Record) -> Result<(Value, bool), Status> {
        let mut object = decode_record(record)?;
        let version = object["apiVersion"].as_str().unwrap_or_default();
        let Some(written) = self.kinds.changed_since(view, kind, version, record.revision) else {
            return Ok((object, false));
        };
        let before = object.clone();
        if let Some(custom) = &written.custom {
            custom.schema.prune(&mut object, &mut Vec::new());
            custom.schema.set_defaults(&mut object);
        }
        let has_changed = object != before;
        Ok((object, has_changed))
    }

    async fn convert_one(&self, to: &Kind, webhook: &ConversionWebhook, object: Value) -> Result<Value, Status> {
        let converted = self.convert(to, webhook, vec![object]).await?;
        converted.into_iter().next().ok_or_else(|| failed(to, &"it returned no object"))
    }

    /// Converts objects to the version of a kind by one call of the webhook. Fields that this version does not have are
    /// removed.
    async fn convert(&self, to: &Kind, webhook: &ConversionWebhook, objects: Vec<Value>) -> Result<Vec<Value>, Status> {
        let uid = self.seam.uuid().to_string();
        let version = to.api_version();
        let review = json!({
            "apiVersion": REVIEW_VERSION, "kind": "ConversionReview",
            "request": {"uid": uid, "desiredAPIVersion": version, "objects": objects},
        });
        let response = self.webhooks.post(&self.store.view(), &webhook.client_config, TIMEOUT, &review).await;
        let response = response.map_err(|error| failed(to, &error))?;
        converted_objects(&response["response"], &uid, to.into(), &objects).map_err(|error| failed(to, &error))
    }
}

/// A record with the body and header of another object.
pub(crate) fn with_object(kind: &Kind, record: &Record, object: &Value) -> Result<Arc<Record>, Status> {
    let body = Body::encode(object).map_err(|error| failed(kind, &error))?;
    Ok(Arc::new(Record {
        key: record.key.clone(),
        revision: record.revision,
        header: header::extract(kind, object),
        body,
    }))
}

/// The webhook that converts objects of this kind.
fn converter(kind: &Kind) -> Option<&ConversionWebhook> {
    kind.custom.as_ref()?.converter.as_deref()
}

/// Whether objects of this kind are converted by a webhook.
pub(crate) fn needs_webhook(kind: &Kind) -> bool {
    converter(kind).is_some()
}

fn failed(kind: &Kind, why: &dyn Display) -> Status {
    Status::new(
        500,
        "InternalError",
        format!("conversion webhook for {}, Kind={} failed: {why}", kind.api_version(), kind.kind),
    )
}
