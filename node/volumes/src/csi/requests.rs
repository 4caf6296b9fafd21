//! The arguments of calls: access modes, attributes, tokens and secrets. None of them may be logged.

use std::collections::BTreeMap;

use api::storage::{CsiDriver, SecretReference};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use node_client::pod;
use node_plugins::csi::volume_capability::{Access, AccessType, BlockVolume, MountVolume};
use node_plugins::csi::{AccessMode, Capability, VolumeCapability};
use serde_json::{Map, Value, json};

use super::driver::Driver;
use super::{CsiError, CsiVolume};
use crate::context::Context;
use crate::ownership::FsGroup;

/// Prefix of the attributes that the node adds.
const PREFIX: &str = "csi.storage.k8s.io/";
/// Lifetime of a token for which the driver names none, in seconds.
const TOKEN_SECONDS: i64 = 3600;

type StringMap = BTreeMap<String, String>;

pub(super) fn capability(volume: &CsiVolume, driver: &Driver) -> VolumeCapability {
    let mode = match (volume.access_mode.as_str(), driver.has(Capability::SingleNodeMultiWriter)) {
        ("ReadOnlyMany", _) => AccessMode::MultiNodeReaderOnly,
        ("ReadWriteMany", _) => AccessMode::MultiNodeMultiWriter,
        ("ReadWriteOncePod", true) => AccessMode::SingleNodeSingleWriter,
        (_, true) => AccessMode::SingleNodeMultiWriter,
        (_, false) => AccessMode::SingleNodeWriter,
    };
    let group = volume.group.filter(|_| driver.has(Capability::VolumeMountGroup));
    let access_type = if volume.is_block {
        AccessType::Block(BlockVolume {})
    } else {
        AccessType::Mount(MountVolume {
            fs_type: volume.source.fs_type.clone(),
            mount_flags: volume.mount_options.clone(),
            volume_mount_group: group.map(|group| group.id.to_string()).unwrap_or_default(),
        })
    };
    VolumeCapability { access_type: Some(access_type), access_mode: Some(Access { mode: mode.into() }) }
}

/// Returns the group that the node itself gives to the volume's files.
pub(super) fn group_to_apply(volume: &CsiVolume, driver: &Driver, settings: &CsiDriver) -> Option<FsGroup> {
    let is_allowed = match settings.fs_group_policy() {
        "None" => false,
        "File" => true,
        _ => !volume.source.fs_type.is_empty() && volume.access_mode.starts_with("ReadWriteOnce"),
    };
    let is_possible = !volume.read_only && !volume.is_block && !driver.has(Capability::VolumeMountGroup);
    volume.group.filter(|_| is_allowed && is_possible)
}

pub(super) async fn secrets(context: &Context, reference: Option<&SecretReference>) -> Result<StringMap, CsiError> {
    let Some((namespace, name)) = reference else { return Ok(StringMap::new()) };
    let missing = || CsiError::Refused(format!("the Secret {namespace}/{name} does not exist"));
    let secret = context.cluster.secret(namespace, name).await?.ok_or_else(missing)?;

    let entries = secret.data.iter().flatten().map(|(key, value)| {
        let binary = |_| CsiError::Refused(format!("key {key} of the Secret {namespace}/{name} is not UTF-8 text"));
        Ok((key.clone(), String::from_utf8(value.0.clone()).map_err(binary)?))
    });
    entries.collect()
}

/// Returns `volume_context` and `secrets` of `NodePublishVolume`.
pub(super) async fn publish_arguments(
    context: &Context,
    pod: &Pod,
    volume: &CsiVolume,
    settings: &CsiDriver,
) -> Result<(StringMap, StringMap), CsiError> {
    let mut attributes = volume.source.attributes.clone();
    if settings.wants_pod_info() {
        let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
        let info = [
            ("pod.name", pod::name(pod)),
            ("pod.namespace", pod::namespace(pod)),
            ("pod.uid", pod::uid(pod)),
            ("serviceAccount.name", account.unwrap_or_default()),
            ("ephemeral", if volume.claim.is_none() { "true" } else { "false" }),
        ];
        attributes.extend(info.map(|(name, value)| (format!("{PREFIX}{name}"), value.to_owned())));
    }

    let mut tokens = Map::new();
    for (audience, seconds) in settings.token_requests() {
        let issued = context.cluster.token(pod, audience, seconds.unwrap_or(TOKEN_SECONDS)).await?;
        tokens.insert(audience.to_owned(), json!({"token": issued.token, "expirationTimestamp": Time(issued.until)}));
    }

    let mut secrets = secrets(context, volume.source.publish_secret.as_ref()).await?;
    if !tokens.is_empty() {
        let destination = if settings.wants_tokens_in_secrets() { &mut secrets } else { &mut attributes };
        destination.insert(format!("{PREFIX}serviceAccount.tokens"), Value::Object(tokens).to_string());
    }
    Ok((attributes, secrets))
}
