//! Names that nodes must know to serve the objects that Docker's services become.

/// Namespace of the workloads, secrets and configs that are created through the Docker Engine API.
pub const NAMESPACE: &str = "docker-swarm";

/// Annotation of a Service in [`NAMESPACE`]. If it is `"true"`, its ports are open on every node under their own
/// numbers, which a node port cannot have.
pub const PUBLISHED: &str = "swarm.bireme.dev/published";

/// Annotation of an `ExternalName` Service with its name in DNS, for a name that no Service can have, such as `my_db`.
pub const DNS_NAME: &str = "swarm.bireme.dev/dns-name";

/// Annotation of a pod in [`NAMESPACE`] with names of volumes, separated by commas. While one is empty, it gets the
/// files, owner and mode that the container's image has at its mount path.
pub const POPULATED_VOLUMES: &str = "swarm.bireme.dev/populated-volumes";

/// Whether a name needs [`DNS_NAME`]. Others are not accepted there, so that no Service can be impersonated.
#[must_use]
pub fn needs_dns_name(name: &str) -> bool {
    !crate::name::label_1035(name).is_empty()
}
