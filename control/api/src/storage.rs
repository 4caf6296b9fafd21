//! PersistentVolumes, claims and storage classes, as the server, the binder, the scheduler and the nodes read them.

mod claim;
mod class;
mod csi;
mod directory;
mod matching;
mod transfer;
mod use_record;
mod volume;

pub use claim::{Claim, claims_of_pod, ephemeral_name, may_have_claims, pods_using_claim, uses_claim};
pub use class::{DEFAULT_CLASS_ANNOTATIONS, StorageClass};
pub use csi::{CsiDriver, CsiSource, SecretReference, sha256_hex, string_map};
pub use directory::{
    DIRECTORY_FINALIZER, DIRECTORY_PROVISIONER, DirectoryHost, HOSTNAME_LABEL, NODE_LABEL, RECYCLED_ANNOTATION,
    VOLUMES_DIRECTORY_ANNOTATION, may_remove_directory,
};
pub use matching::{claim_fields, matching_volumes, may_take, volume_fields};
pub use transfer::{
    CLAIMS_AND_DOCKER, CLAIMS_ONLY, Location, OBSOLETE_COPY_ANNOTATION, RESTORED_FROM_ANNOTATION, TRANSFER_ANNOTATION,
    TRANSFERS_VOLUMES_ANNOTATION, Transfer, TransferKind, host_affinity, move_command,
};
pub use use_record::{
    ACCEPT_LOSS_ANNOTATION, LOSS_ACCEPTED, LOSS_REQUESTED, RECORDS_USE_ANNOTATION, USE_ANNOTATION_PREFIX, UseRecord,
    accept_loss_command, use_annotation,
};
pub use volume::{ClaimReference, NfsSource, ReclaimPolicy, Volume, VolumeSource};

/// Annotation of a claim that has been bound. Such a claim never gets another volume.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Annotation of a claim or volume that was bound by the binder, not by a user.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// Annotation of a volume with the provisioner that created it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Annotation of a claim with the node on which the scheduler needs its volume.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotations of a claim with the provisioner that has to create its volume; the second is for provisioners older than
/// Kubernetes 1.23.
pub const PROVISIONER_ANNOTATIONS: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// Finalizer of a claim that stays while a pod uses it.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// Finalizer of a volume that stays while it is bound.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// Finalizer of a VolumeAttributesClass that stays while a claim or volume has the class.
pub const ATTRIBUTES_PROTECTION: &str = "kubernetes.io/vac-protection";

/// Parameter of a StorageClass with which the built-in provisioner enforces the size of its volumes.
pub const ENFORCE_SIZE_PARAMETER: &str = "enforceSize";
/// Mount option of a provisioned volume whose files are in a file system image of the volume's size. Nodes of earlier
/// releases refuse the option, so they never use such a volume without its limit.
pub const IMAGE_MOUNT_OPTION: &str = "loop";
/// Condition of a claim whose volume has grown, while its file system has not yet.
pub const RESIZE_PENDING: &str = "FileSystemResizePending";

/// Name of the StatefulSet, the Service and the Secret of a namespace's default store for Wasm containers.
pub const STORE_NAME: &str = "bireme-store";
/// Name of the default store's claim.
pub const STORE_CLAIM: &str = "data-bireme-store-0";
/// Annotation of the default store's Secret with the volume that has the data. It outlives the claim.
pub const STORE_VOLUME_ANNOTATION: &str = "bireme.dev/store-volume";
/// Annotation of that Secret with the volume on which the store has run. The store leaves files on it when it starts.
pub const STORE_STARTED_ANNOTATION: &str = "bireme.dev/store-started-on";

/// Annotation with the class from before the field existed; it still takes precedence.
pub const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
