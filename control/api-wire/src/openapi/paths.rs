//! `paths`: the operations on a kind's collection, its objects and their subresources.

use api::kind::{Kind, Scope, Subresource};
use api::schema::Schema;
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::parameters::{
    DELETE_PARAMETERS, LIST_PARAMETERS, LOG_PARAMETERS, PATCH_PARAMETERS, PRETTY, Parameter, WRITE_PARAMETERS, in_path,
};
use super::schemas::{schema_name, subresource_schema};
use super::{group_version_path, gvk, reference};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// Media types of patches. Custom resources do not support strategic ones.
const PATCHES: &[&str] = &[
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
];

/// HTTP methods that the server forwards to a proxied endpoint.
const ANY_METHOD: &[&str] = &["delete", "get", "patch", "post", "put"];

/// Adds all paths of the kind.
pub(super) fn add(kind: &Kind, paths: &mut Map<String, Value>) {
    let base = format!("/{}", group_version_path(&kind.group, &kind.version));
    let object = Endpoint::of(kind, "");
    let list = Endpoint { body: format!("{}List", object.body), ..object.clone() };
    let (prefix, mut parameters) = match kind.scope {
        Scope::Cluster => (base.clone(), vec![]),
        Scope::Namespaced => {
            (format!("{base}/namespaces/{{namespace}}"), vec![in_path("namespace", "namespace of the object")])
        }
    };
    let collection = format!("{prefix}/{}", kind.plural);
    if kind.flags.reviewed {
        let verbs = Map::from_iter([("post".to_owned(), object.write("post", "create", 201))]);
        paths.insert(collection, with_parameters(verbs, &parameters));
        return;
    }
    let mut verbs = Map::new();
    verbs.insert("get".into(), list.read("list", LIST_PARAMETERS));
    if !kind.flags.computed {
        verbs.insert("post".into(), object.write("post", "create", 201));
        verbs.insert("delete".into(), list.delete("deletecollection"));
    }
    paths.insert(collection.clone(), with_parameters(verbs, &parameters));
    if kind.scope == Scope::Namespaced {
        let all_namespaces = Endpoint { suffix: "ForAllNamespaces", ..list };
        paths.insert(format!("{base}/{}", kind.plural), json!({"get": all_namespaces.read("list", LIST_PARAMETERS)}));
    }
    parameters.push(in_path("name", &format!("name of the {}", kind.kind)));
    let object_path = format!("{collection}/{{name}}");
    let mut verbs = Map::from_iter([("get".to_owned(), object.read("read", &[PRETTY]))]);
    if !kind.flags.computed {
        verbs = object.read_replace_patch();
        verbs.insert("delete".into(), object.delete("delete"));
    }
    paths.insert(object_path.clone(), with_parameters(verbs, &parameters));
    for subresource in kind.subresources {
        let (path, verbs) = subresource_operations(kind, *subresource);
        paths.insert(format!("{object_path}/{path}"), with_parameters(verbs, &parameters));
    }
}

/// Adds the parameters to a path or an operation. Go's types omit an empty list, so it would not survive a round trip.
fn with_parameters(mut fields: Map<String, Value>, parameters: &[Value]) -> Value {
    if !parameters.is_empty() {
        fields.insert("parameters".into(), parameters.into());
    }
    fields.into()
}

fn subresource_operations(kind: &Kind, subresource: Subresource) -> (&'static str, Map<String, Value>) {
    let verb = |name: &str, operation: Value| Map::from_iter([(name.to_owned(), operation)]);
    match subresource {
        Subresource::Status => ("status", Endpoint::of(kind, "Status").read_replace_patch()),
        Subresource::Scale => ("scale", Endpoint::of(kind, "Scale").with_body_of(subresource).read_replace_patch()),
        Subresource::Binding => (
            "binding",
            verb("post", Endpoint::of(kind, "Binding").with_body_of(subresource).write("post", "create", 201)),
        ),
        Subresource::Eviction => (
            "eviction",
            verb("post", Endpoint::of(kind, "Eviction").with_body_of(subresource).write("post", "create", 201)),
        ),
        Subresource::Token => {
            ("token", verb("post", Endpoint::of(kind, "Token").with_body_of(subresource).write("post", "create", 201)))
        }
        Subresource::EphemeralContainers => {
            ("ephemeralcontainers", Endpoint::of(kind, "Ephemeralcontainers").read_replace_patch())
        }
        Subresource::Resize => ("resize", Endpoint::of(kind, "Resize").read_replace_patch()),
        Subresource::Approval => ("approval", Endpoint::of(kind, "Approval").read_replace_patch()),
        Subresource::Finalize => ("finalize", verb("put", Endpoint::of(kind, "Finalize").write("put", "replace", 200))),
        Subresource::Log => ("log", verb("get", Endpoint::of(kind, "Log").read_text("text/plain", LOG_PARAMETERS))),
        Subresource::Exec => ("exec", Endpoint::of(kind, "Exec").connect(&["get", "post"])),
        Subresource::Attach => ("attach", Endpoint::of(kind, "Attach").connect(&["get", "post"])),
        Subresource::PortForward => ("portforward", Endpoint::of(kind, "Portforward").connect(&["get", "post"])),
        Subresource::Proxy => ("proxy", Endpoint::of(kind, "Proxy").connect(ANY_METHOD)),
    }
}

/// The common properties of a path's operations.
#[derive(Clone)]
struct Endpoint<'a> {
    kind: &'a Kind,
    /// Suffix of operation ids: the subresource, or `ForAllNamespaces`.
    suffix: &'static str,
    /// Name of the body's schema.
    body: String,
    /// Group, version and kind of the body.
    gvk: Value,
}

impl<'a> Endpoint<'a> {
    fn of(kind: &'a Kind, suffix: &'static str) -> Self {
        Self { kind, suffix, body: schema_name(kind), gvk: gvk(&kind.group, &kind.version, &kind.kind) }
    }

    /// Returns the endpoint with the subresource's own type as body.
    fn with_body_of(self, subresource: Subresource) -> Self {
        let Some(body_type) = subresource_schema(subresource).and_then(Schema::find_type) else { return self };
        let gvk = body_type.kinds().first().map_or(Value::Null, |kind| gvk(kind.group, kind.version, kind.kind));
        Self { body: body_type.name().to_owned(), gvk, ..self }
    }

    fn read_replace_patch(&self) -> Map<String, Value> {
        let mut verbs = Map::new();
        verbs.insert("get".into(), self.read("read", &[PRETTY]));
        verbs.insert("put".into(), self.write("put", "replace", 200));
        verbs.insert("patch".into(), self.patch());
        verbs
    }

    fn read(&self, verb: &str, parameters: &[Parameter]) -> Value {
        let action = if verb == "list" { "list" } else { "get" };
        self.operation(verb, action, parameters, &[(200, &self.body)])
    }

    /// Describes an operation that returns text.
    fn read_text(&self, media: &str, parameters: &[Parameter]) -> Value {
        with_text_response(self.read("read", parameters), media)
    }

    /// Describes operations that the server forwards.
    fn connect(&self, methods: &[&str]) -> Map<String, Value> {
        let operation = |method: &&str| {
            let operation = self.operation(&format!("connect{}", camel(method)), "connect", &[], &[(200, &self.body)]);
            ((*method).to_owned(), with_text_response(operation, "*/*"))
        };
        methods.iter().map(operation).collect_btree()
    }

    fn write(&self, action: &str, verb: &str, code: u16) -> Value {
        let mut operation =
            self.operation(verb, action, WRITE_PARAMETERS, &[(200, &self.body), (code.max(201), &self.body)]);
        operation["requestBody"] = json!({"content": {"*/*": {"schema": reference(&self.body)}}, "required": true});
        operation
    }

    fn patch(&self) -> Value {
        let mut operation = self.operation("patch", "patch", PATCH_PARAMETERS, &[(200, &self.body), (201, &self.body)]);
        let strategic = Schema::find_type(self.kind.schema).is_some();
        let media = PATCHES.iter().filter(|media| strategic || !media.contains("strategic"));
        let schema = json!({"schema": reference(&format!("{META}.Patch"))});
        let content: Map<_, _> = media.map(|media| ((*media).to_owned(), schema.clone())).collect_btree();
        operation["requestBody"] = json!({"content": content, "required": true});
        operation
    }

    fn delete(&self, action: &str) -> Value {
        let status = format!("{META}.Status");
        let collection = action == "deletecollection";
        let verb = if collection { "deleteCollection" } else { "delete" };
        let parameters = [DELETE_PARAMETERS, if collection { LIST_PARAMETERS } else { &[PRETTY] }].concat();
        let mut operation = self.operation(verb, action, &parameters, &[(200, &status), (202, &status)]);
        operation["requestBody"] = json!({"content": {"*/*": {"schema": reference(&format!("{META}.DeleteOptions"))}}});
        operation
    }

    fn operation(
        &self,
        verb: &str,
        action: &str,
        parameters: &[Parameter],
        responses_by_code: &[(u16, &str)],
    ) -> Value {
        let Kind { group, version, kind, scope, .. } = self.kind;
        let domain = camel(group.strip_suffix(".k8s.io").unwrap_or(group));
        let domain = if domain.is_empty() { "Core" } else { &domain };
        let scoped = if *scope == Scope::Namespaced && self.suffix != "ForAllNamespaces" { "Namespaced" } else { "" };
        let responses = responses_by_code.iter().map(|(code, schema)| {
            let content = json!({"application/json": {"schema": reference(schema)}});
            (code.to_string(), json!({"description": "done", "content": content}))
        });
        let mut operation = json!({
            "description": format!("{verb} {kind} {}", self.suffix).trim_end(),
            "operationId": format!("{verb}{domain}{}{scoped}{kind}{}", camel(version), self.suffix),
            "tags": [format!("{}_{version}", domain.to_lowercase())],
            "responses": responses.chain([("401".to_owned(), json!({"description": "Unauthorized"}))]).collect_btree::<Map<_, _>>(),
            "x-kubernetes-action": action,
            "x-kubernetes-group-version-kind": self.gvk,
        });
        let fields = operation.as_object_mut().map(std::mem::take).unwrap_or_default();
        with_parameters(fields, &parameters.iter().map(Parameter::in_query).collect::<Vec<_>>())
    }
}

/// Changes the response of an operation to text.
fn with_text_response(mut operation: Value, media: &str) -> Value {
    let content = Map::from_iter([(media.to_owned(), json!({"schema": {"type": "string"}}))]);
    operation["responses"]["200"]["content"] = content.into();
    operation
}

/// Converts `flowcontrol.apiserver` to `FlowcontrolApiserver`.
fn camel(dotted: &str) -> String {
    let capitalize = |part: &str| {
        let mut characters = part.chars();
        characters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(characters).collect::<String>()
    };
    dotted.split('.').map(capitalize).collect()
}
