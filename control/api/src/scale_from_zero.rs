//! Deployments that have no pods while nobody uses them.
//!
//! A Deployment asks for it by an annotation. A label of its Services tells nodes to hold connections instead of refusing
//! them, and an annotation of each Node says which of these Services it has clients for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use std_ext::CollectBTree;

use crate::duration;
use crate::meta::Timestamp;
use crate::record::Record;
use crate::view::View;

/// Annotation of a Deployment: the time without clients after which it is scaled to zero, such as `5m`.
pub const ANNOTATION: &str = "bireme.dev/scale-from-zero";
/// Label of a Service whose pods are started by a client.
pub const SERVICE_LABEL: &str = "bireme.dev/scale-from-zero";
/// Value of [`SERVICE_LABEL`].
pub const SERVICE_LABEL_VALUE: &str = "true";
/// Annotation of a Node: its [`Demand`] as JSON.
pub const DEMAND_ANNOTATION: &str = "bireme.dev/service-demand";
/// Shortest time without clients, so that nodes have time to report theirs.
pub const QUIET_MIN: Duration = Duration::from_secs(30);
/// Time of a Service with clients that wait.
const WAITING: &str = "waiting";

/// Indexed field of a Deployment that says whether it has [`ANNOTATION`]. It is not for clients.
const FIELD: &str = "scale-from-zero";

/// Returns the indexed field of a Deployment.
#[must_use]
pub fn field(deployment: &Value) -> (&'static str, String) {
    (FIELD, deployment["metadata"]["annotations"].get(ANNOTATION).is_some().to_string())
}

/// Returns the Deployments of a namespace that may have [`ANNOTATION`], in key order.
pub fn candidates<'v>(view: &'v View, namespace: &str) -> impl Iterator<Item = &'v Arc<Record>> + use<'v> {
    view.with_term(term(namespace))
}

/// Returns the index term of a Deployment. One that release 0.2.0 has written without the field is a candidate.
pub(crate) fn term_of(deployment: &Record) -> Option<Arc<str>> {
    (deployment.field(FIELD) != Some("false")).then(|| term(deployment.key.namespace()))
}

fn term(namespace: &str) -> Arc<str> {
    [FIELD, namespace].join("/").into()
}

/// Whether the labels of a Service say that its clients start pods.
#[must_use]
pub fn is_on_demand(labels: Option<&BTreeMap<String, String>>) -> bool {
    labels.and_then(|labels| labels.get(SERVICE_LABEL)).is_some_and(|value| value == SERVICE_LABEL_VALUE)
}

/// The time without clients that a Deployment names.
///
/// # Errors
/// If it is no duration.
pub fn quiet_time(deployment: &Value) -> Result<Option<Duration>, String> {
    let Some(text) = deployment["metadata"]["annotations"].get(ANNOTATION).and_then(Value::as_str) else {
        return Ok(None);
    };
    let parsed = duration::parse(text).map_err(|error| error.to_string())?;
    let quiet = Duration::try_from(parsed).map_err(|_| format!("the duration {text:?} is negative"))?;
    Ok(Some(quiet.max(QUIET_MIN)))
}

/// Clients of a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// They wait for a pod.
    Waiting,
    /// The last one was there at about this time.
    Served(Timestamp),
}

/// Demand by namespace and name of the Service.
pub type Demands = BTreeMap<(String, String), Demand>;

/// Reads the demand that a Node reports.
#[must_use]
pub fn demands(node: &Value) -> Demands {
    let text = node["metadata"]["annotations"].get(DEMAND_ANNOTATION).and_then(Value::as_str).unwrap_or("{}");
    let entries: BTreeMap<String, String> = serde_json::from_str(text).unwrap_or_default();
    let parse = |(service, demand): (String, String)| {
        let (namespace, name) = service.split_once('/')?;
        let demand = if demand == WAITING { Demand::Waiting } else { Demand::Served(demand.parse().ok()?) };
        Some(((namespace.to_owned(), name.to_owned()), demand))
    };
    entries.into_iter().filter_map(parse).collect_btree()
}

/// Formats demand for the annotation.
#[must_use]
pub fn format_demands(demands: &Demands) -> String {
    let entries = demands.iter().map(|((namespace, name), demand)| {
        let demand = match demand {
            Demand::Waiting => WAITING.to_owned(),
            Demand::Served(time) => time.to_string(),
        };
        (format!("{namespace}/{name}"), Value::String(demand))
    });
    Value::Object(entries.collect_btree()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::{Key, Resource, Revision, Uid};
    use crate::record::{Body, Header};
    use serde_json::json;

    #[test]
    fn a_search_visits_annotated_deployments_and_those_of_earlier_releases() {
        let (annotated, plain) =
            (json!({"metadata": {"annotations": {ANNOTATION: "5m"}}}), json!({"metadata": {"name": "web"}}));
        let stored = [
            ("shop", "idle", Some(&annotated)),
            ("shop", "web", Some(&plain)),
            ("shop", "old", None),
            ("shop", "changed", Some(&annotated)),
            ("shop", "changed", Some(&plain)),
            ("other", "idle", Some(&annotated)),
        ];
        let mut view = View::new();
        for (namespace, name, object) in stored {
            let fields = object.map(field).into_iter().map(|(name, value)| (name.into(), value.into())).collect();
            view.put(Arc::new(Record {
                key: Key::new(&Resource::new("apps", "deployments"), namespace, name).unwrap(),
                revision: Revision(1),
                header: Header { fields, ..Header::plain(Uid::new(name)) },
                body: Body::encode(object.unwrap_or(&annotated)).unwrap(),
            }));
        }

        assert_eq!(candidates(&view, "shop").map(|found| found.key.name()).collect::<Vec<_>>(), ["idle", "old"]);
    }

    #[test]
    fn demand_survives_the_annotation() {
        let key = |name: &str| ("shop".to_owned(), name.to_owned());
        let time = Timestamp::from_second(1_795_435_200).unwrap();
        let demands = Demands::from([(key("a"), Demand::Waiting), (key("b"), Demand::Served(time))]);
        let node = json!({"metadata": {"annotations": {DEMAND_ANNOTATION: format_demands(&demands)}}});
        assert_eq!(super::demands(&node), demands);
    }

    #[test]
    fn the_quiet_time_has_a_minimum() {
        let quiet = |text: &str| quiet_time(&json!({"metadata": {"annotations": {ANNOTATION: text}}}));
        assert_eq!(quiet("5m"), Ok(Some(Duration::from_secs(300))));
        assert_eq!(quiet("1s"), Ok(Some(QUIET_MIN)));
        assert!(quiet("soon").is_err());
    }
}
