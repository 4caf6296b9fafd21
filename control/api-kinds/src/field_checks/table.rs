//! The fields that have a check. `docs/reference/kubernetes-differences.md` lists the unsupported ones for users.

use api::field::{Errors, Field};
use api::name;

use Check::{Only, Rule, Unsupported};

/// The check of a field that has a value.
pub(super) enum Check {
    /// Warns, and names this consequence.
    Unsupported(&'static str),
    /// Warns about all values but these.
    Only(&'static [&'static str], &'static str),
    /// Validates the field, given the object that contains it.
    Rule(fn(&Field<'_>, &Field<'_>) -> Errors),
}

const DEVICES: &str = "dynamic resource allocation is not supported yet: request extended resources instead";
const ELECTION: &str = "coordinated leader election is not supported";
const FILE_OWNER: &str = "nodes do not support it and will not start the pod: use fsGroup";
const POD_GROUPS: &str = "pod groups are not supported: each pod is scheduled on its own";
const SE_LINUX: &str = "this server does not enforce it yet";

/// Maximum length of a host name in Linux.
const HOST_NAME_MAX: usize = 64;

/// Type, field and check.
pub(super) const TABLE: &[(&str, &str, Check)] = &[
    ("ConfigMapVolumeSource", "defaultUser", Unsupported(FILE_OWNER)),
    ("DownwardAPIVolumeSource", "defaultUser", Unsupported(FILE_OWNER)),
    ("ProjectedVolumeSource", "defaultUser", Unsupported(FILE_OWNER)),
    ("SecretVolumeSource", "defaultUser", Unsupported(FILE_OWNER)),
    ("ClusterTrustBundleProjection", "user", Unsupported(FILE_OWNER)),
    ("DownwardAPIVolumeFile", "user", Unsupported(FILE_OWNER)),
    ("KeyToPath", "user", Unsupported(FILE_OWNER)),
    ("PodCertificateProjection", "user", Unsupported(FILE_OWNER)),
    ("ServiceAccountTokenProjection", "user", Unsupported(FILE_OWNER)),
    ("VolumeMount", "bindMountOptions", Unsupported("nodes do not support it and will not start the container")),
    (
        "PodSpec",
        "evictionResponders",
        Unsupported("the EvictionRequest API is not supported: use a PodDisruptionBudget"),
    ),
    ("PodSpec", "schedulingGroup", Unsupported(POD_GROUPS)),
    ("JobSpec", "scheduling", Unsupported(POD_GROUPS)),
    ("NodeSpec", "podPreemptionPolicy", Unsupported("a resize never preempts pods")),
    ("LeaseSpec", "strategy", Unsupported(ELECTION)),
    ("LeaseSpec", "preferredHolder", Unsupported(ELECTION)),
    ("TypedObjectReference", "namespace", Unsupported("data sources in other namespaces are not supported")),
    ("PodSecurityContext", "seLinuxChangePolicy", Unsupported(SE_LINUX)),
    ("PodSecurityContext", "seLinuxOptions", Unsupported(SE_LINUX)),
    ("SecurityContext", "seLinuxOptions", Unsupported(SE_LINUX)),
    ("PodSpec", "resourceClaims", Unsupported(DEVICES)),
    ("ResourceRequirements", "claims", Unsupported(DEVICES)),
    ("DeviceClass", "spec", Unsupported(DEVICES)),
    ("DeviceTaintRule", "spec", Unsupported(DEVICES)),
    ("ResourceClaim", "spec", Unsupported(DEVICES)),
    ("ResourceClaimTemplate", "spec", Unsupported(DEVICES)),
    ("ResourceSlice", "spec", Unsupported(DEVICES)),
    ("CSIDriverSpec", "preventPodSchedulingIfMissing", Unsupported("the scheduler does not check it")),
    ("CSIDriverSpec", "nodeAllocatableUpdatePeriodSeconds", Unsupported("nodes ask a driver only when it registers")),
    ("GRPCAction", "mode", Only(&["Plaintext"], "gRPC probes do not use TLS")),
    ("HTTPGetAction", "protocol", Only(&["HTTP1"], "probes and hooks always use HTTP/1.1")),
    ("Toleration", "operator", Only(&["Equal", "Exists"], "Lt and Gt are not supported and act like Equal")),
    ("PodSpec", "hostnameOverride", Rule(validate_hostname_override)),
    ("CSIDriverSpec", "serviceAccountTokenInSecrets", Rule(validate_tokens_in_secrets)),
];

fn validate_hostname_override(hostname: &Field<'_>, spec: &Field<'_>) -> Errors {
    let conflicts = ["setHostnameAsFQDN", "hostNetwork"].into_iter().filter(|other| spec.at(other).is_true());
    let mut errors: Errors =
        conflicts.map(|other| hostname.forbidden(format!("may not be specified when {other} is true"))).collect();
    errors.extend((hostname.text().len() > HOST_NAME_MAX).then(|| hostname.too_long(HOST_NAME_MAX)));
    errors.extend(hostname.check_format(name::subdomain));
    errors
}

fn validate_tokens_in_secrets(field: &Field<'_>, spec: &Field<'_>) -> Errors {
    let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
    spec.at("tokenRequests").is_empty().then(|| field.invalid(detail)).into_iter().collect()
}
