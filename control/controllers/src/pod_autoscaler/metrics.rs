//! The proposal of each metric, from what was read for it.

use api::json::{integer, items, text};
use api::meta::Timestamp;
use api::quantity::Quantity;
use api::{duration, time};
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::load::{LoadTarget, PodLoad, PodSample, Samples, Tolerance, float, round_up, scaled};
use super::{MetricFailure, Proposal, ReadResult, number};

/// Deviation from the target that changes nothing, unless `behavior` has another.
const TOLERANCE: f64 = 0.1;
/// Time that a custom metric covers if its server does not say, in seconds.
const WINDOW_SECONDS: i64 = 60;

/// The workload with which metrics are compared.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload<'a> {
    pub(super) load: &'a PodLoad,
    pub(super) scale: &'a Value,
    pub(super) tolerance: Tolerance,
}

/// The tolerance that `behavior` sets for both directions.
pub(super) fn tolerance(behavior: &Value) -> Tolerance {
    let of = |rules: &Value| Quantity::from_value(&rules["tolerance"]).map_or(TOLERANCE, Quantity::as_f64);
    Tolerance { up: of(&behavior["scaleUp"]), down: of(&behavior["scaleDown"]) }
}

impl Workload<'_> {
    /// The proposal of an item of `spec.metrics`.
    pub(super) fn propose(self, metric: &Value, answer: &ReadResult) -> Result<Proposal, MetricFailure> {
        let kind = text(metric, "/type");
        let (reason, proposal) = match kind {
            "Resource" => ("FailedGetResourceMetric", self.resource(&metric["resource"], None, answer)),
            "ContainerResource" => {
                let source = &metric["containerResource"];
                let container = Some(text(source, "/container"));
                ("FailedGetContainerResourceMetric", self.resource(source, container, answer))
            }
            "Pods" => ("FailedGetPodsMetric", self.pods(&metric["pods"], answer)),
            "Object" => ("FailedGetObjectMetric", self.object(&metric["object"], answer)),
            _ => ("FailedGetExternalMetric", self.external(&metric["external"], answer)),
        };
        proposal.map_err(|message| MetricFailure { reason, message })
    }

    fn resource(self, source: &Value, container: Option<&str>, answer: &ReadResult) -> Result<Proposal, String> {
        let resource = text(source, "/name");
        let target = &source["target"];
        let (target, unit) = match milli(&target["averageValue"]) {
            Some(average) => (LoadTarget::Average(average), "usage"),
            None => (LoadTarget::Utilization(number(target, "/averageUtilization"), container), "utilization"),
        };
        let samples =
            answer.as_ref().map_err(|error| format!("unable to fetch metrics from resource metrics API: {error}"));
        let samples = samples.and_then(|list| resource_samples(list, resource, container));
        let samples = samples.map_err(|error| format!("unable to get metrics for resource {resource}: {error}"));
        let replicas = number(self.scale, "/spec/replicas");
        let proposal =
            samples.and_then(|samples| self.load.propose(&samples, resource, target, replicas, self.tolerance));
        let proposal = proposal.map_err(|error| format!("failed to get {resource} {unit}: {error}"))?;
        let mut current = json!({"averageValue": Quantity::from_milli(proposal.average).to_string()});
        let mut name = format!("{resource} resource");
        if let Some(percent) = proposal.percent {
            current["averageUtilization"] = percent.into();
            name += " utilization (percentage of request)";
        }
        Ok(Proposal { replicas: proposal.replicas, name, current })
    }

    fn pods(self, source: &Value, answer: &ReadResult) -> Result<Proposal, String> {
        let name = text(source, "/metric/name");
        let failed = |error: String| format!("unable to get metric {name}: {error}");
        let values = custom_values(answer).map_err(failed)?;
        let sample = |value: &Value| {
            let window = value["windowSeconds"].as_i64().unwrap_or(WINDOW_SECONDS);
            let end = time::at(value, "/timestamp").map_or(0, Timestamp::as_second);
            let sample = PodSample { value: milli(&value["value"])?, end, window };
            Some((text(value, "/describedObject/name").to_owned(), sample))
        };
        let samples: Samples = values.iter().filter_map(sample).collect_btree();
        let target = LoadTarget::Average(milli(&source["target"]["averageValue"]).unwrap_or(0));
        let replicas = number(self.scale, "/spec/replicas");
        let proposal = self.load.propose(&samples, "", target, replicas, self.tolerance)?;
        let current = json!({"averageValue": Quantity::from_milli(proposal.average).to_string()});
        Ok(Proposal { replicas: proposal.replicas, name: format!("pods metric {name}"), current })
    }

    fn object(self, source: &Value, answer: &ReadResult) -> Result<Proposal, String> {
        let name = text(source, "/metric/name");
        let kind = text(source, "/describedObject/kind");
        let (namespace, object) = (text(self.scale, "/metadata/namespace"), text(source, "/describedObject/name"));
        let failed = |error| format!("unable to get metric {name}: {kind} on {namespace} {object}/{error}");
        let value = custom_values(answer).and_then(|values| match values {
            [only] => milli(&only["value"]).ok_or_else(|| "the value is not a valid quantity".to_owned()),
            _ => Err(format!("the server returned {} values when one was expected", values.len())),
        });
        self.total(&source["target"], value.map_err(failed)?, |is_average| {
            if is_average { external_name(source) } else { format!("{kind} metric {name}") }
        })
    }

    fn external(self, source: &Value, answer: &ReadResult) -> Result<Proposal, String> {
        let name = text(source, "/metric/name");
        let list =
            answer.as_ref().map_err(|error| format!("unable to fetch metrics from external metrics API: {error}"));
        let values = list.and_then(|list| match items(list, "/items") {
            [] => Err("no metrics returned from external metrics API".to_owned()),
            values => Ok(values.iter().filter_map(|value| milli(&value["value"])).sum()),
        });
        let namespace = text(self.scale, "/metadata/namespace");
        let labels = describe_labels(&source["metric"]["selector"]);
        let value =
            values.map_err(|error| format!("unable to get external metric {namespace}/{name}/{labels}: {error}"))?;
        self.total(&source["target"], value, |_| external_name(source))
    }

    /// The proposal for a value that all pods share. `name` gets whether the target is an average for each pod.
    fn total(self, target: &Value, value: i64, name: impl Fn(bool) -> String) -> Result<Proposal, String> {
        let (wanted, replicas) = (number(self.scale, "/spec/replicas"), integer(self.scale, "/status/replicas"));
        if let Some(average) = shared_average(target) {
            let ratio = float(value) / (float(average) * float(replicas));
            let proposed = if self.tolerance.contains(ratio) {
                number(self.scale, "/status/replicas")
            } else {
                round_up(float(value) / float(average))
            };
            let each =
                value.checked_div(replicas).unwrap_or(0) + i64::from(value.checked_rem(replicas).unwrap_or(0) > 0);
            let current = json!({"averageValue": Quantity::from_milli(each).to_string()});
            return Ok(Proposal { replicas: proposed, name: name(true), current });
        }
        let ratio = float(value) / float(milli(&target["value"]).unwrap_or(0));
        let proposed = match wanted {
            // From none to some, whatever the tolerance.
            0 => round_up(ratio),
            _ if self.tolerance.contains(ratio) => wanted,
            _ => scaled(ratio, self.load.ready().map_err(|error| format!("unable to calculate ready pods: {error}"))?),
        };
        let current = json!({"value": Quantity::from_milli(value).to_string()});
        Ok(Proposal { replicas: proposed, name: name(false), current })
    }
}

/// The target for each pod of a value that all share. The type decides if there is also one for the whole.
fn shared_average(target: &Value) -> Option<i64> {
    let is_for_whole = target["type"] == "Value" && !target["value"].is_null();
    milli(&target["averageValue"]).filter(|_| !is_for_whole)
}

/// The message of a failure, as the summary of all metrics has it.
pub(super) fn describe_failure(metric: &Value, message: &str) -> String {
    let source = match text(metric, "/type") {
        "Resource" => format!("{} resource", text(metric, "/resource/name")),
        "ContainerResource" => format!("{} container", text(metric, "/containerResource/container")),
        "External" => format!("{} external", text(metric, "/external/metric/name")),
        other => other.to_lowercase(),
    };
    let field = text(metric, "/type").to_lowercase();
    let name = text(&metric[&field], "/metric/name");
    let attempt = match (field.as_str(), shared_average(&metric[&field]["target"])) {
        ("object" | "external", Some(_)) => format!("failed to get {name} {field} metric: "),
        ("external", None) => format!("failed to get external metric {name}: "),
        _ => String::new(),
    };
    format!("failed to get {source} metric value: {attempt}{message}")
}

/// A quantity in thousandths.
fn milli(value: &Value) -> Option<i64> {
    Quantity::from_value(value).ok().map(Quantity::milli)
}

/// The values of the custom metrics API.
fn custom_values(answer: &ReadResult) -> Result<&[Value], String> {
    let list = answer.as_ref().map_err(|error| format!("unable to fetch metrics from custom metrics API: {error}"))?;
    match items(list, "/items") {
        [] => Err("no metrics returned from custom metrics API".to_owned()),
        values => Ok(values),
    }
}

/// The usage of a resource by each pod, or by one container of each.
fn resource_samples(list: &Value, resource: &str, container: Option<&str>) -> Result<Samples, String> {
    let pods = items(list, "/items");
    if pods.is_empty() {
        return Err("no metrics returned from resource metrics API".into());
    }
    let sample = |pod: &Value| {
        let containers = items(pod, "/containers").iter();
        let counted = containers.filter(|one| container.is_none_or(|name| one["name"] == name));
        let values = counted.map(|one| milli(&one["usage"][resource])).collect::<Option<Vec<i64>>>()?;
        let window = duration::parse(text(pod, "/window")).map_or(0, |window| window.as_secs());
        let end = time::at(pod, "/timestamp").map_or(0, Timestamp::as_second);
        let sample = PodSample { value: values.iter().sum(), end, window };
        (!values.is_empty()).then(|| (text(pod, "/metadata/name").to_owned(), sample))
    };
    Ok(pods.iter().filter_map(sample).collect_btree())
}

fn external_name(source: &Value) -> String {
    format!("external metric {}({})", text(source, "/metric/name"), describe_labels(&source["metric"]["selector"]))
}

/// A label selector as Go prints it.
fn describe_labels(selector: &Value) -> String {
    if selector.is_null() {
        return "nil".to_owned();
    }
    let labels = api::json::entries(selector, "/matchLabels");
    let labels: String =
        labels.map(|(name, value)| format!("{name}: {},", value.as_str().unwrap_or_default())).collect();
    let requirement = |one: &Value| {
        let values: Vec<&str> = items(one, "/values").iter().filter_map(Value::as_str).collect();
        let (key, operator) = (text(one, "/key"), text(one, "/operator"));
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{}],}},", values.join(" "))
    };
    let requirements: String = items(selector, "/matchExpressions").iter().map(requirement).collect();
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},\
         MatchExpressions:[]LabelSelectorRequirement{{{requirements}}},}}"
    )
}
