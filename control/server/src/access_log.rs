//! Access logs of Ingresses and routes, which are streamed from the nodes (see [`api::access_log`]).

use api::access_log::{NODE_PATH, ROUTE_PARAMETER, RouteRef, UID_PARAMETER};
use api::meta::Resource;
use api::requester::Requester;
use api::status::Status;
use api::view::View;
use axum::body::Body;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode};
use serde_json::Value;

use crate::access::{self, Attributes};
use crate::node_client::error_text;
use crate::query::Query;
use crate::response::{self, Reply};
use crate::state::App;

/// Authorizes and handles a request.
pub(crate) async fn respond(app: &App, requester: &Requester, parts: &Parts) -> Result<Reply, Status> {
    let query = Query::of(&parts.uri)?;
    let route = route_of(&query)?;
    let (node, view) = (query.get("node"), app.core.view_for(crate::revision::VersionConstraint::Newest).await?);
    authorize(app, requester, &query, &view)?;
    let route = route.map(|route| with_current_uid(route, &view)).transpose()?;

    let Some(node) = node else {
        let resource = Resource::new("", "nodes");
        let names: Value = view.list(&resource, None).map(|node| node.key.name()).collect();
        return Ok(response::json(names.to_string().into_bytes(), &parts.headers));
    };
    let mut path = format!("{NODE_PATH}?follow={}", query.flag("follow"));
    path.extend(route.map(|route| format!("&{ROUTE_PARAMETER}={route}&{UID_PARAMETER}={}", route.uid())));
    path.extend(query.number("tailLines")?.map(|lines| format!("&tailLines={lines}")));

    let response = app.node_client.get(&view, node, &path).await?;
    match response.status() {
        StatusCode::OK => {
            let mut reply = Response::new(Body::new(response.into_body()));
            reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            Ok(reply)
        }
        StatusCode::BAD_REQUEST => Err(Status::bad_request(error_text(response).await)),
        StatusCode::NOT_FOUND => Err(Status::bad_request("the node has no access log")),
        _ => Err(Status::internal(format!("node \"{node}\" returned: {}", error_text(response).await))),
    }
}

/// The route that a request asks for, if any.
fn route_of(query: &Query) -> Result<Option<RouteRef>, Status> {
    let invalid = || Status::bad_request("route must be KIND/NAMESPACE/NAME of an Ingress, HTTPRoute or GRPCRoute");
    query.get(ROUTE_PARAMETER).map(|route| RouteRef::parse(route).ok_or_else(invalid)).transpose()
}

/// The requests of a route are for those who may read it and the logs of all pods in its namespace. All requests are for
/// those who may read the logs of the node.
pub(crate) fn authorize(app: &App, requester: &Requester, query: &Query, view: &View) -> Result<(), Status> {
    let (route, node) = (route_of(query)?, query.get("node").unwrap_or_default());
    let check = |group, resource, subresource, namespace, name| {
        let attributes =
            Attributes { requester, verb: "get", group, resource, subresource, namespace, name, fields: "" };
        access::check(&*app.core.authorizer, &attributes, view)
    };
    let Some((kind, namespace, name)) = route.as_ref().map(RouteRef::parts) else {
        return check("", "nodes", "log", "", node);
    };
    check("", "pods", "log", namespace, "")?;
    check(kind.group, kind.plural, "", namespace, name)
}

/// Narrows a reference to the object that has its name now. An earlier one may have been another tenant's.
fn with_current_uid(route: RouteRef, view: &View) -> Result<RouteRef, Status> {
    let (kind, namespace, name) = route.parts();
    let object = view.find(kind.group, kind.plural, namespace, name);
    let object = object.ok_or_else(|| Status::not_found(&Resource::new(kind.group, kind.plural), name))?;
    Ok(route.with_uid(object.header.uid.as_str()))
}
