//! Requests for resources: calls the verb and builds the response.

use std::sync::Arc;

use api::kind::{Kind, Subresource};
use api::record::Record;
use api::requester::Requester;
use api::status::Status;
use api::view::View;
use api_wire::decode::{FieldValidation, Target as DecodeTarget};
use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use crate::core::{Object, Part, WriteRequest, WriteResult, to_served_version};
use crate::negotiate::{self, Representation};
use crate::options::{DeleteOptions, WriteOptions};
use crate::query::Query;
use crate::response::{self, Reply};
use crate::revision::{self, VersionConstraint};
use crate::route::{Target, Verb};
use crate::selection::Selection;
use crate::state::App;
use crate::table::{self, IncludeObject, TableOptions};
use crate::verbs::apply::ApplyConfiguration;
use crate::verbs::bind::Binding;
use crate::verbs::{Deleted, Patch, evict, patch};
use crate::{audit, body, components, list, pod_log, resource_metrics, scale, warning, watch};
use api::operation::Operation;

/// API group of resource metrics.
const METRICS: &str = "metrics.k8s.io";
/// Concurrent deletions of a `deletecollection`.
const CONCURRENT_DELETIONS: usize = 16;

/// A request for a resource.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResourceRequest<'a> {
    pub(crate) app: &'a App,
    pub(crate) requester: &'a Requester,
    pub(crate) target: &'a Target,
    pub(crate) query: &'a Query,
    pub(crate) headers: &'a HeaderMap,
    /// Field manager of the request.
    pub(crate) manager: &'a str,
}

impl<'a> ResourceRequest<'a> {
    /// Handles the request.
    pub(crate) async fn handle(&self, body: Bytes) -> Result<Reply, Status> {
        if self.target.subresource == Some(Subresource::Log) {
            let view = self.app.core.store.view();
            let request = self.write_request(WriteOptions::default());
            let pod = view.get(&request.key(request.name)?).cloned().ok_or_else(|| request.not_found())?;
            return pod_log::stream_log(&self.app.node_client, &view, &pod, self.query).await;
        }
        let representation = negotiate::representation(self.headers, self.target)?;
        match self.target.verb {
            Verb::Get => self.get(representation).await,
            Verb::List => {
                let selection = Selection::of(self.target, self.query)?;
                let page = if selection.kind.flags.computed {
                    list::read_all(&self.computed_view(&selection.kind).await?, &selection)
                } else {
                    list::read(&self.app.core, &selection, self.query).await?
                };
                let include = IncludeObject::of(self.query)?;
                Ok(list::respond(page, &selection, representation, include, self.headers, self.app.core.seam.now()))
            }
            Verb::Watch => {
                let selection = Selection::of(self.target, self.query)?;
                watch::open(&self.app.core, &self.app.watches, selection, representation, self.query).await
            }
            Verb::Create => self.create(representation, &body).await,
            Verb::Update => self.update(representation, &body).await,
            Verb::Patch => self.patch(representation, body).await,
            Verb::Delete => self.delete(representation, &body).await,
            Verb::DeleteCollection => self.delete_collection(representation, &body).await,
        }
    }

    fn write_request(&self, options: WriteOptions) -> WriteRequest<'a> {
        WriteRequest {
            requester: self.requester,
            epoch: None,
            kind: &self.target.kind,
            namespace: &self.target.namespace,
            name: &self.target.name,
            manager: self.manager,
            options,
        }
    }

    async fn get(&self, representation: Representation) -> Result<Reply, Status> {
        let constraint = match revision::parse(self.query.get("resourceVersion"))? {
            None => VersionConstraint::Newest,
            Some(api::meta::Revision::ZERO) => VersionConstraint::Any,
            Some(revision) => VersionConstraint::NotOlderThan(revision),
        };
        let request = self.write_request(WriteOptions::default());
        if request.kind.flags.computed {
            let view = self.computed_view(request.kind).await?;
            let record = view.get(&request.key(request.name)?).ok_or_else(|| self.computed_not_found(&request))?;
            return self.object_response(StatusCode::OK, &Object::Stored(Arc::clone(record)), representation, &[]);
        }
        let view = self.app.core.view_for(constraint).await?;
        let record = view.get(&request.key(request.name)?).ok_or_else(|| request.not_found())?;
        let mut converted = self.app.core.convert_records(request.kind, vec![Arc::clone(record)]).await?;
        let object = converted.pop().map(Object::Stored).ok_or_else(|| request.not_found())?;
        if self.target.subresource == Some(Subresource::Scale) {
            let scale = Object::Subresource(scale::of_workload(request.kind, &object.to_value()?)?);
            return self.object_response(StatusCode::OK, &scale, representation, &[]);
        }
        self.object_response(StatusCode::OK, &object, representation, &[])
    }

    /// Returns a view with all objects of a computed kind.
    async fn computed_view(&self, kind: &Kind) -> Result<View, Status> {
        let App { core, resource_metrics, node_client, .. } = self.app;
        if &*kind.group == METRICS {
            resource_metrics.view(node_client, &core.store.view(), kind).await
        } else {
            components::view(&core.components, &core.store, kind)
        }
    }

    /// The error for an object of a computed kind that does not exist.
    fn computed_not_found(&self, request: &WriteRequest<'_>) -> Status {
        if &*request.kind.group == METRICS {
            resource_metrics::not_found(&self.app.core.store.view(), request)
        } else {
            components::not_found(request.name)
        }
    }

    async fn create(&self, representation: Representation, body: &[u8]) -> Result<Reply, Status> {
        let options = WriteOptions::of(self.query, "CreateOptions")?;
        let request = self.write_request(options);
        if self.target.subresource == Some(Subresource::Binding) {
            let target = DecodeTarget::of("", "v1", "Binding");
            let (mut body, _) = body::decode_object(target, self.headers, body, options.field_validation)?;
            let core = &self.app.core;
            core.admit_subresource(&request, Operation::Create, Subresource::Binding, &mut body).await?;
            let binding = Binding::of(&request, &body)?;
            core.bind(self.requester, None, &binding, options.dry_run).await?;
            return Ok(success(StatusCode::CREATED, None));
        }
        if self.target.subresource == Some(Subresource::Eviction) {
            let mut body = evict::decode_eviction(self.headers, body, options.field_validation)?;
            let core = &self.app.core;
            core.admit_subresource(&request, Operation::Create, Subresource::Eviction, &mut body).await?;
            let options = evict::delete_options(&request, &body, self.query)?;
            core.evict(&request, &options).await?;
            return Ok(success(StatusCode::CREATED, None));
        }
        if self.target.subresource == Some(Subresource::Token) {
            let target = DecodeTarget::of("authentication.k8s.io", "v1", "TokenRequest");
            let (mut token_request, warnings) =
                body::decode_object(target, self.headers, body, options.field_validation)?;
            let core = &self.app.core;
            core.admit_subresource(&request, Operation::Create, Subresource::Token, &mut token_request).await?;
            let response = Object::Subresource(core.issue_token(&request, token_request)?);
            return self.object_response(StatusCode::CREATED, &response, representation, &warnings);
        }
        let (object, warnings) = self.decode(body, options)?;
        if self.target.kind.flags.reviewed {
            let answered = Object::Unstored(Box::pin(self.app.core.review(&request, object)).await?);
            return self.object_response(StatusCode::CREATED, &answered, representation, &warnings);
        }
        let result = self.app.core.create(&request, object).await?;
        self.write_response(result, representation, warnings)
    }

    async fn update(&self, representation: Representation, body: &[u8]) -> Result<Reply, Status> {
        let options = WriteOptions::of(self.query, "UpdateOptions")?;
        let request = self.write_request(options);
        if self.target.subresource == Some(Subresource::Scale) {
            let validation = options.field_validation;
            let (scale, warnings) = body::decode_object(scale::target(), self.headers, body, validation)?;
            return self.write_response(self.app.core.put_scale(&request, &scale).await?, representation, warnings);
        }
        let (object, warnings) = self.decode(body, options)?;
        let part = Part::of(self.target.subresource);
        self.write_response(self.app.core.update(&request, part, object).await?, representation, warnings)
    }

    async fn patch(&self, representation: Representation, body: Bytes) -> Result<Reply, Status> {
        audit::request_patch(&body);
        let content_type = body::content_type(self.headers);
        if patch::is_apply(content_type) {
            return self.apply(representation, &body).await;
        }
        let patch = Patch::of(content_type, body)?;
        let request = self.write_request(WriteOptions::of_patch(self.query, false)?);
        let core = &self.app.core;
        if self.target.subresource == Some(Subresource::Scale) {
            return self.write_response(core.patch_scale(&request, &patch).await?, representation, Vec::new());
        }
        let result = core.patch(&request, Part::of(self.target.subresource), &patch).await?;
        self.write_response(result, representation, Vec::new())
    }

    async fn apply(&self, representation: Representation, body: &[u8]) -> Result<Reply, Status> {
        let options = WriteOptions::of_patch(self.query, true)?;
        let request = self.write_request(options);
        let configuration = ApplyConfiguration::of(body, self.query.flag("force"), options.field_validation)?;
        let core = &self.app.core;
        if self.target.subresource == Some(Subresource::Scale) {
            return self.write_response(core.apply_scale(&request, &configuration).await?, representation, Vec::new());
        }
        let create_target = Target { verb: Verb::Create, ..self.target.clone() };
        let may_create = self.app.authorize(self.requester, &create_target, self.query);
        let part = Part::of(self.target.subresource);
        self.write_response(core.apply(&request, part, &configuration, may_create).await?, representation, Vec::new())
    }

    async fn delete(&self, representation: Representation, body: &[u8]) -> Result<Reply, Status> {
        let options = self.delete_options(body)?;
        let request = self.write_request(WriteOptions::default());
        match self.app.core.delete(&request, &options).await? {
            Deleted::Gone(_, uid) if !self.target.kind.flags.returns_deleted => {
                let kind = &self.target.kind;
                let mut details = json!({"name": request.name, "kind": &*kind.plural, "uid": uid.as_str()});
                if !kind.group.is_empty() {
                    details["group"] = (&*kind.group).into();
                }
                Ok(success(StatusCode::OK, Some(details)))
            }
            Deleted::Gone(object, _) => self.object_response(StatusCode::OK, &object, representation, &[]),
            Deleted::Marked(object) => {
                let code = if options.respond_accepted { StatusCode::ACCEPTED } else { StatusCode::OK };
                self.object_response(code, &object, representation, &[])
            }
        }
    }

    /// Deletes the selected objects, and returns the deleted ones as they were listed.
    async fn delete_collection(&self, representation: Representation, body: &[u8]) -> Result<Reply, Status> {
        let options = self.delete_options(body)?;
        let selection = Selection::of(self.target, self.query)?;
        let include = IncludeObject::of(self.query)?;
        let mut page = list::read(&self.app.core, &selection, self.query).await?;

        let delete = |record: Arc<Record>| {
            let (options, selection) = (&options, &selection);
            async move {
                let request = WriteRequest {
                    namespace: record.key.namespace(),
                    name: record.key.name(),
                    ..self.write_request(WriteOptions::default())
                };
                match self.app.core.delete_if_selected(&request, options, selection, &record).await {
                    Ok(_) => Ok(Some(Arc::clone(&record))),
                    Err(status) if status.code == 404 => Ok(None),
                    Err(status) => Err(status),
                }
            }
        };
        let listed = std::mem::take(&mut page.records);
        let mut results = futures::stream::iter(listed).map(delete).buffered(CONCURRENT_DELETIONS);
        while let Some(deleted) = results.next().await {
            page.records.extend(deleted?);
        }
        Ok(list::respond(page, &selection, representation, include, self.headers, self.app.core.seam.now()))
    }

    fn delete_options(&self, body: &[u8]) -> Result<DeleteOptions, Status> {
        if body.is_empty() {
            return DeleteOptions::of(self.query, None);
        }
        // Typed clients of custom resources send the options in their own group, which the schema does not know.
        let (group, version) = (&*self.target.kind.group, &*self.target.kind.version);
        let core = DecodeTarget::of("", "v1", "DeleteOptions");
        let decode = |target| body::decode_object(target, self.headers, body, FieldValidation::Ignore);
        let (body, _) = decode(core).or_else(|error| decode(DecodeTarget { group, version, ..core }).or(Err(error)))?;
        DeleteOptions::of(self.query, Some(&body))
    }

    /// Decodes a body to the storage version. Also returns warnings.
    fn decode(&self, body: &[u8], options: WriteOptions) -> Result<(Value, Vec<String>), Status> {
        let (mut object, warnings) =
            body::decode_object(&self.target.kind, self.headers, body, options.field_validation)?;
        self.target.kind.to_stored(&mut object);
        Ok((object, warnings))
    }

    fn write_response(
        &self,
        result: WriteResult,
        representation: Representation,
        mut warnings: Vec<String>,
    ) -> Result<Reply, Status> {
        warnings.extend(result.warnings);
        let code = if result.created { StatusCode::CREATED } else { StatusCode::OK };
        self.object_response(code, &result.object, representation, &warnings)
    }

    /// The response with one object in the requested representation.
    fn object_response(
        &self,
        code: StatusCode,
        object: &Object,
        representation: Representation,
        warnings: &[String],
    ) -> Result<Reply, Status> {
        let kind = &self.target.kind;
        let now = self.app.core.seam.now();
        let body = match (representation, object) {
            (Representation::Object, _) => object.to_bytes(kind)?,
            (Representation::Partial(version), Object::Subresource(scale)) => {
                table::partial_metadata(scale.clone(), version).to_string().into_bytes()
            }
            (Representation::Partial(version), _) => {
                table::partial_metadata(to_served_version(kind, object.to_value()?), version).to_string().into_bytes()
            }
            (Representation::Table(version), Object::Subresource(scale)) => {
                table::scale_table(scale.clone(), TableOptions::of(version, self.query)?, now).to_string().into_bytes()
            }
            (Representation::Table(version), _) => {
                let options = TableOptions::of(version, self.query)?;
                table::object_table(object.to_value()?, kind, options, true, now).to_string().into_bytes()
            }
        };
        let mut reply = response::json(body, self.headers);
        *reply.status_mut() = code;
        warning::add(reply.headers_mut(), warnings);
        Ok(reply)
    }
}

/// `metav1.Status` with `status: Success`.
fn success(code: StatusCode, details: Option<Value>) -> Reply {
    let mut status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"});
    match details {
        Some(details) => status["details"] = details,
        None => status["code"] = code.as_u16().into(),
    }
    let mut reply = response::json(status.to_string().into_bytes(), &HeaderMap::new());
    *reply.status_mut() = code;
    reply
}
