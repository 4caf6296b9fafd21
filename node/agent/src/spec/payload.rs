//! The files of a volume: a pure function of its source and the fetched objects.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use k8s_openapi::api::core::v1::DownwardAPIVolumeFile;
use std_ext::CollectBTree;
use volumes::VolumeError;
use volumes::payload::{FileContent, Payload};
use volumes::source::{KeySelection, Projection, permissions};

use crate::spec::FetchedObjects;
use crate::spec::fields::{self, FieldContext};

/// Collects the files of a volume.
///
/// # Errors
/// If an object or key is missing, or a path leaves the volume.
pub(crate) fn payload(
    volume: &str,
    parts: &[Projection],
    mode: u32,
    context: &FieldContext<'_>,
    objects: &FetchedObjects,
) -> Result<Payload, VolumeError> {
    let mut builder = PayloadBuilder { volume, mode, files: Payload::new() };
    for part in parts {
        match part {
            Projection::ConfigMap(keys) => {
                let Some(map) = objects.config_maps.get(&keys.name).and_then(Option::as_deref) else {
                    builder.check_optional(keys, "configmap")?;
                    continue;
                };
                let text = map.data.iter().flatten().map(|(key, value)| (key.as_str(), value.as_bytes()));
                let binary = map.binary_data.iter().flatten().map(|(key, value)| (key.as_str(), value.0.as_slice()));
                builder.add_keys(keys, &text.chain(binary).collect_btree(), "config")?;
            }
            Projection::Secret(keys) => {
                let Some(secret) = objects.secrets.get(&keys.name).and_then(Option::as_deref) else {
                    builder.check_optional(keys, "secret")?;
                    continue;
                };
                let data = secret.data.iter().flatten().map(|(key, value)| (key.as_str(), value.0.as_slice()));
                builder.add_keys(keys, &data.collect_btree(), "secret")?;
            }
            Projection::Downward(items) => items.iter().try_for_each(|item| builder.add_downward(item, context))?,
            Projection::TrustBundle(_) | Projection::Certificate(_) => {
                for path in part.credential_paths() {
                    let text = objects.pem_files.get(volume).and_then(|files| files.0.get(path));
                    let text = text
                        .ok_or_else(|| VolumeError::refused(volume, format!("there is no certificate for {path}")))?;
                    builder.add(path, text.as_bytes().to_vec(), mode)?;
                }
            }
            Projection::Token { path, audience, .. } => {
                let token = objects.tokens.get(audience);
                let token =
                    token.ok_or_else(|| VolumeError::refused(volume, "there is no token for the ServiceAccount"))?;
                builder.add(path, token.as_bytes().to_vec(), mode)?;
            }
        }
    }
    Ok(builder.files)
}

struct PayloadBuilder<'a> {
    volume: &'a str,
    mode: u32,
    files: Payload,
}

impl PayloadBuilder<'_> {
    fn check_optional(&self, keys: &KeySelection, kind: &str) -> Result<(), VolumeError> {
        if keys.optional {
            return Ok(());
        }
        Err(VolumeError::refused(self.volume, format!("{kind} \"{}\" not found", keys.name)))
    }

    fn add_keys(&mut self, keys: &KeySelection, data: &BTreeMap<&str, &[u8]>, kind: &str) -> Result<(), VolumeError> {
        let Some(items) = &keys.items else {
            return data.iter().try_for_each(|(key, bytes)| self.add(key, bytes.to_vec(), self.mode));
        };
        for item in items {
            match data.get(item.key.as_str()) {
                Some(bytes) => {
                    let mode = item.mode.map_or(self.mode, |mode| permissions(Some(mode)));
                    self.add(&item.path, bytes.to_vec(), mode)?;
                }
                None if keys.optional => {}
                None => {
                    return Err(VolumeError::refused(
                        self.volume,
                        format!("references non-existent {kind} key: {}", item.key),
                    ));
                }
            }
        }
        Ok(())
    }

    fn add_downward(&mut self, item: &DownwardAPIVolumeFile, context: &FieldContext<'_>) -> Result<(), VolumeError> {
        let value = match (&item.field_ref, &item.resource_field_ref) {
            (Some(selector), _) => fields::field(context, selector),
            (None, Some(selector)) => fields::resource(context, None, selector),
            (None, None) => Ok(String::new()),
        };
        let value = value.map_err(|error| VolumeError::refused(self.volume, error.to_string()))?;
        let mode = item.mode.map_or(self.mode, |mode| permissions(Some(mode)));
        self.add(&item.path, value.into_bytes(), mode)
    }

    fn add(&mut self, path: &str, bytes: Vec<u8>, mode: u32) -> Result<(), VolumeError> {
        let inside = !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
        if !inside || path.starts_with("..") {
            return Err(VolumeError::refused(self.volume, format!("the path \"{path}\" leaves the volume")));
        }
        self.files.insert(path.to_owned(), FileContent { bytes, mode, owner: None });
        Ok(())
    }
}
