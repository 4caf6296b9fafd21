//! No field of the schema is dropped or ignored without a word. The tests walk the schema, so they cover new fields too.

use std::collections::BTreeSet;
use std::path::Path;

use api::kind::Kind;
use api::schema::{Descriptions, Field, Scalar, Schema, Shape, Type};
use api_kinds::field_checks;
use serde_json::{Value, json};

/// Crates that act on objects, relative to this one.
const CONSUMERS: [&str; 10] = [
    ".",
    "../api",
    "../controllers",
    "../manager",
    "../scheduler",
    "../../node/agent",
    "../../node/ingress",
    "../../node/node-client",
    "../../node/service-proxy",
    "../../node/volumes",
];

/// Types and fields that none of [`CONSUMERS`] has to read, with all that they contain.
const NOT_CONSUMED: &[&str] = &[
    // Data for other clients.
    "Event",
    "LeaseSpec",
    "Endpoint.deprecatedTopology",
    "NodeSpec.providerID",
    // Read by the sidecars of CSI drivers.
    "CSIPersistentVolumeSource.controllerExpandSecretRef",
    "CSIPersistentVolumeSource.controllerPublishSecretRef",
    "VolumeAttachmentSource.inlineVolumeSpec",
    // Only of use with `seLinuxOptions`, which cause a warning.
    "CSIDriverSpec.seLinuxMount",
    // Interpreted by the rules of their kind.
    "CustomResourceDefinitionSpec",
    "JobSpec.manualSelector",
    "MutatingAdmissionPolicySpec.mutations",
    "PodAffinityTerm.matchLabelKeys",
    "PodAffinityTerm.mismatchLabelKeys",
    "PodSpec.schedulerName",
    "Secret.stringData",
    "TopologySpreadConstraint.matchLabelKeys",
    // Without an effect in Kubernetes on Linux.
    "NodeSpec.configSource",
    "NodeSpec.externalID",
    "PodSecurityContext.windowsOptions",
    "SecurityContext.windowsOptions",
];

/// Fields whose description names a feature gate, and that work or are refused by the component that reads them.
const GATED_AND_HANDLED: &[&str] = &[
    "EmptyDirVolumeSource.mode",
    "EnvVarSource.fileKeyRef",
    "FileKeySelector.key",
    "HorizontalPodAutoscalerSpec.minReplicas",
    "JSONSchemaProps.default",
    "PersistentVolumeClaimSpec.dataSourceRef",
    "PersistentVolumeSpec.nodeAffinity",
    "PodSecurityContext.supplementalGroupsPolicy",
    "PodSpec.hostnameOverride",
    "PodSpec.resources",
    "Probe.terminationGracePeriodSeconds",
    "TopologySpreadConstraint.matchLabelKeys",
    "VolumeProjection.clusterTrustBundle",
];

/// Fields that Kubernetes also moves, trims or clears, whatever its feature gates are.
const NORMALIZED: [&str; 4] = [
    "PersistentVolumeClaimSpec.dataSource",
    "Secret.stringData",
    "ServiceAccount.secrets",
    "ServiceSpec.sessionAffinityConfig",
];

/// The place of a field in the objects of a kind.
struct FieldPath {
    kind: &'static Kind,
    /// The fields that lead there, each with the type that has it.
    steps: Vec<(Type, &'static Field)>,
}

impl FieldPath {
    /// All places outside of metadata and status.
    fn all() -> Vec<Self> {
        let mut places = Vec::new();
        for kind in api_kinds::all().iter().filter(|kind| kind.is_stored() && !kind.flags.computed) {
            Self { kind, steps: Vec::new() }.descend(Schema::find_type(kind.schema).unwrap(), &mut places);
        }
        places
    }

    fn descend(&self, ty: Type, places: &mut Vec<Self>) {
        if self.steps.iter().any(|(ancestor, _)| *ancestor == ty) {
            return;
        }
        for field in ty.fields().iter().filter(|field| !matches!(field.name, "metadata" | "status")) {
            let place = Self { kind: self.kind, steps: self.steps.iter().copied().chain([(ty, field)]).collect() };
            let inner = if let Shape::List(item) = &field.shape { item.named() } else { field.shape.named() };
            if let Some(inner) = inner {
                place.descend(inner, places);
            }
            places.push(place);
        }
    }

    fn last(&self) -> (Type, &'static Field) {
        *self.steps.last().unwrap()
    }

    /// An object with a value only here.
    fn object(&self) -> Value {
        let (_, last) = self.last();
        self.steps.iter().rev().skip(1).fold(json!({last.name: sample(&last.shape)}), |inner, (_, field)| {
            if matches!(field.shape, Shape::List(_)) {
                json!({field.name: [inner]})
            } else {
                json!({field.name: inner})
            }
        })
    }

    fn is_in(&self, object: &Value) -> bool {
        !self.steps.iter().fold(object, |outer, (_, field)| &outer.get(0).unwrap_or(outer)[field.name]).is_null()
    }

    fn causes_warning(&self) -> bool {
        !field_checks::check(self.kind, &self.object(), None).warnings.is_empty()
    }
}

fn name((ty, field): (Type, &Field)) -> String {
    format!("{}.{}", ty.short_name(), field.name)
}

fn sample(shape: &Shape) -> Value {
    match (shape, shape.scalar()) {
        (Shape::List(item), _) => json!([sample(item)]),
        (_, Some(Scalar::Boolean)) => json!(true),
        (_, Some(Scalar::Int32 | Scalar::Int64)) => json!(1),
        (_, Some(_)) => json!("1"),
        (_, None) => json!({"name": "1"}),
    }
}

/// Collects the words of the code in a directory, in lower case and without underscores. Tests and comments do not count.
fn collect_words(directory: &Path, words: &mut BTreeSet<String>) {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.file_stem().unwrap() != "tests") {
        if path.is_dir() {
            collect_words(&path, words);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(path).unwrap().replace('_', "").to_ascii_lowercase();
            let code =
                text.lines().take_while(|line| *line != "mod tests {").filter(|line| !line.trim().starts_with("//"));
            words.extend(code.flat_map(|line| line.split(|letter: char| !letter.is_alphanumeric())).map(str::to_owned));
        }
    }
}

#[test]
fn no_field_is_dropped_from_a_new_object() {
    let is_dropped = |place: &FieldPath| {
        let mut object = place.object();
        place.kind.strategy.set_defaults(&mut object);
        place.kind.strategy.prepare_create(&mut object);
        !place.is_in(&object) && !place.steps.iter().any(|step| NORMALIZED.contains(&name(*step).as_str()))
    };
    let dropped: BTreeSet<String> =
        FieldPath::all().into_iter().filter(is_dropped).map(|place| name(place.last())).collect();
    assert_eq!(dropped, BTreeSet::new());
}

/// A search for names cannot prove an effect, but it finds the fields that nobody has thought of.
#[test]
fn every_field_is_read_or_causes_a_warning() {
    let mut words = BTreeSet::new();
    for consumer in CONSUMERS {
        collect_words(&Path::new(env!("CARGO_MANIFEST_DIR")).join(consumer).join("src"), &mut words);
    }

    let is_exempt = |step: &(Type, &Field)| {
        NOT_CONSUMED.contains(&step.0.short_name()) || NOT_CONSUMED.contains(&name(*step).as_str())
    };
    let unread =
        FieldPath::all().into_iter().filter(|place| !words.contains(&place.last().1.name.to_ascii_lowercase()));
    let ignored = unread.filter(|place| {
        !place.steps.iter().any(|step| is_exempt(step) || is_remote_volume(step.1)) && !place.causes_warning()
    });
    assert_eq!(ignored.map(|place| name(place.last())).collect::<BTreeSet<_>>(), BTreeSet::new());
}

/// Whether a field is a volume type that nodes refuse by its name.
fn is_remote_volume(field: &Field) -> bool {
    let types = "awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk gitRepo glusterfs \
        iscsi nfs photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume";
    types.split(' ').any(|name| name == field.name)
}

#[test]
fn every_field_behind_a_feature_gate_works_or_causes_a_warning() {
    let descriptions = Descriptions::unpack().unwrap();
    let mut gated = BTreeSet::new();
    for ty in Schema::types() {
        let fields = descriptions
            .of_fields(ty)
            .filter(|(_, text)| text.contains("feature gate") || text.contains("featuregate"));
        gated.extend(fields.map(|(field, _)| (ty, field.name)));
    }

    let places = FieldPath::all().into_iter().filter(|place| gated.contains(&(place.last().0, place.last().1.name)));
    let silent = places
        .filter(|place| !place.causes_warning() && !is_remote_volume(place.last().1))
        .map(|place| name(place.last()));
    let unknown: BTreeSet<String> = silent.filter(|name| !GATED_AND_HANDLED.contains(&name.as_str())).collect();
    assert_eq!(unknown, BTreeSet::new());
}
