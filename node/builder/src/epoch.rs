//! `SOURCE_DATE_EPOCH`. Steps see the real times of files, because tools such as make would otherwise keep old products.
//! Only the layers of the exported image are clamped: they have no time after the epoch.

use registry_client::Digest;
use registry_client::image_builder::hash_layer;
use registry_client::manifest::Descriptor;
use runtime::images::{BuildLayer, Lease};
use std_ext::CollectBTree;
use tokio_util::sync::CancellationToken;

use crate::cache::remote::CREATED;
use crate::error::{Error, Result, blocking};
use crate::layer;
use crate::service::Node;
use crate::snapshot::Snapshot;

/// Annotation of a layer that was made with an epoch: the diff id of its clamped form. Its [`CREATED`] is the epoch.
const CLAMPED: &str = "dev.bireme.build.clamped";

/// Returns the diff id that a layer has in an image, which is the same in each build of the same files.
pub(crate) fn diff_id_in_image(layer: &BuildLayer) -> &str {
    layer.annotation(CLAMPED).map_or(layer.diff_id.as_str(), String::as_str)
}

/// Whether the layer of a blob was made with an epoch.
pub(crate) fn has_epoch(blob: &Descriptor) -> bool {
    blob.annotations.contains_key(CLAMPED)
}

/// Returns a text that identifies the clamped layers among these, which have come from an image.
pub(crate) fn clamped_layers(layers: &[BuildLayer]) -> String {
    let claims =
        layers.iter().filter_map(|layer| Some((layer.blob.as_ref()?.annotations.get(CLAMPED)?, &layer.diff_id)));
    claims.filter(|(claim, diff_id)| *claim == diff_id.as_str()).map(|(claim, _)| claim.as_str()).collect()
}

/// Removes a base image's claim that its layer stands for another one, with which it could poison the cache.
pub(crate) fn distrust(mut layer: BuildLayer) -> BuildLayer {
    if let Some(blob) = &mut layer.blob {
        blob.annotations.retain(|name, value| name != CLAMPED || value == layer.diff_id.as_str());
    }
    layer
}

/// Adds the diff id of its clamped form to a new, leased layer.
pub(crate) async fn annotate(
    node: &Node,
    layer: &mut BuildLayer,
    epoch: i64,
    cancelled: CancellationToken,
) -> Result<()> {
    let (directory, _files) = directory(node, layer).await?;
    let hash = move || hash_layer(|out| layer::archive(&directory, out, Some(epoch), &cancelled));
    let (diff_id, _) = blocking("read the layer", hash).await?;
    layer.annotations.insert(CLAMPED.to_owned(), diff_id.to_string());
    Ok(())
}

/// Returns and leases the form that a leased layer has in an image.
pub(crate) async fn clamp(node: &Node, layer: &BuildLayer) -> Result<(BuildLayer, Lease)> {
    let created = layer.annotation(CREATED).and_then(|created| created.parse::<jiff::Timestamp>().ok());
    let Some(epoch) = created.filter(|_| diff_id_in_image(layer) != layer.diff_id.as_str()) else {
        return Ok((layer.clone(), node.store.lease(layer.digests()).await));
    };

    let key = Digest::of(format!("clamped {}", diff_id_in_image(layer)).as_bytes());
    let _packing = node.cache.steps.lock(&key).await;
    let record = match node.cache.find(&key).await {
        Some(record) => record,
        None => {
            let ((directory, _files), cancelled) = (directory(node, layer).await?, CancellationToken::new());
            let _cancel_on_drop = cancelled.clone().drop_guard();
            let archive = move |out: &mut dyn std::io::Write| {
                layer::archive(&directory, out, Some(epoch.as_second()), &cancelled)
            };
            let (packed, _lease) =
                node.store.pack_stream(archive).await.map_err(Error::system("compress the layer"))?;
            let size = packed.blob.size;
            node.cache
                .insert(key.clone(), "a layer with the times of SOURCE_DATE_EPOCH", packed.into(), size, None)
                .await?
        }
    };

    let mut clamped = record.layer().unwrap_or_else(|| layer.clone());
    clamped.annotations =
        layer.blob.iter().flat_map(|blob| blob.annotations.clone()).chain(layer.annotations.clone()).collect_btree();
    let lease = node.store.lease(clamped.digests()).await;
    Ok((clamped, lease))
}

/// Returns the files of a layer, which last as long as the snapshot. A built layer needs none below it.
async fn directory(node: &Node, layer: &BuildLayer) -> Result<(std::path::PathBuf, Snapshot)> {
    let snapshot = Snapshot::new(&node.store, vec![layer.clone()]).await;
    Ok((snapshot.directories().await?.remove(0), snapshot))
}
