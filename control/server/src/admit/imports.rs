//! Refuses pods whose Wasm image imports functions that no node provides, before they are scheduled.

use std::time::Duration;

use api::meta::Resource;
use api::status::Status;
use api::view::View;
use api::wasm_imports::{ImportInspector, MissingImports, PodImage};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use serde_json::Value;

use super::{Review, mirror};
use api::operation::Operation;

/// Longest wait for registries. Images that are unknown by then are checked by the node.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Nodes whose lists of images are searched; in a larger cluster, the registry is asked instead.
const NODES_MAX: usize = 100;
/// Missing imports of an image that the error names.
const SHOWN_MAX: usize = 20;

/// A container and its image.
struct ContainerImage<'a> {
    container: &'a str,
    image: PodImage<'a>,
}

/// Whether the request creates a pod whose images can be checked.
pub(super) fn must_check(review: &Review<'_>, object: &Value) -> bool {
    review.core.imports.is_some()
        && review.operation == Operation::Create
        && review.is_about("", "pods")
        && !mirror::is_mirror(object)
}

/// Refuses a pod with an image that no node can run.
pub(super) async fn check_imports(review: &Review<'_>, pod: &Value) -> Result<(), Status> {
    let Some(imports) = &review.core.imports else { return Ok(()) };
    let images = pulled_images(pod, review.request.namespace);
    let cached = || -> Vec<Option<MissingImports>> { images.iter().map(|image| imports.cached(image.image)).collect() };
    let mut missing = cached();
    if missing.contains(&None) {
        let unknown = images.iter().zip(&missing).filter(|(_, missing)| missing.is_none());
        let lookup = look_up(&**imports, review.view, pod, unknown.map(|(image, _)| image.image).collect());
        if review.core.seam.timeout(LOOKUP_TIMEOUT, lookup).await.is_err() {
            tracing::debug!(
                namespace = review.request.namespace,
                "registry lookup timed out; the node will check the images"
            );
        }
        missing = cached();
    }
    let problems: Vec<String> =
        images.iter().zip(missing).filter_map(|(image, missing)| missing_imports_error(image, &missing?)).collect();
    if problems.is_empty() {
        return Ok(());
    }
    Err(review.forbidden(pod, &problems.join("; ")))
}

/// The containers whose images are pulled from a registry.
fn pulled_images<'a>(pod: &'a Value, namespace: &'a str) -> Vec<ContainerImage<'a>> {
    let spec = &pod["spec"];
    let namespace = if pull_secrets(pod).next().is_some() { namespace } else { "" };
    let containers = ["initContainers", "containers"].into_iter().filter_map(|list| spec[list].as_array()).flatten();
    // Only the node knows which imports remain after a composition.
    let is_composed = |container: &Value| {
        let key = format!("wasm.bireme.dev/imports.{}", container["name"].as_str().unwrap_or_default());
        pod["metadata"]["annotations"].get(key).is_some()
    };
    let images = containers
        .filter(|container| container["imagePullPolicy"] != "Never" && !is_composed(container))
        .filter_map(|container| {
            let reference = container["image"].as_str().filter(|image| !image.is_empty())?;
            Some(ContainerImage { container: container["name"].as_str()?, image: PodImage { reference, namespace } })
        });
    images.collect()
}

fn pull_secrets(pod: &Value) -> impl Iterator<Item = &str> {
    let secrets = pod["spec"]["imagePullSecrets"].as_array().into_iter().flatten();
    secrets.filter_map(|secret| secret["name"].as_str()).filter(|name| !name.is_empty())
}

/// Looks up the imports of images in their registries.
async fn look_up(imports: &dyn ImportInspector, view: &View, pod: &Value, images: Vec<PodImage<'_>>) {
    let configurations =
        |image: PodImage<'_>| pull_secrets(pod).filter_map(|name| docker_config(view, image.namespace, name)).collect();
    join_all(images.into_iter().map(|image| imports.inspect(image, is_on_node(view, image), configurations(image))))
        .await;
}

/// The Docker configuration in a Secret. A missing Secret is ignored, as on the node: the image may be public.
fn docker_config(view: &View, namespace: &str, secret: &str) -> Option<Vec<u8>> {
    let secret = view.find("", "secrets", namespace, secret)?.to_value().ok()?;
    STANDARD.decode(secret["data"][".dockerconfigjson"].as_str()?).ok()
}

/// Whether a node reports the image. Image names need no escaping in JSON, so the text is searched.
fn is_on_node(view: &View, image: PodImage<'_>) -> bool {
    let quoted = format!("\"{}\"", image.reference);
    view.list(&Resource::new("", "nodes"), None).take(NODES_MAX).any(|node| node.body.contains(&quoted))
}

/// The error for a container whose image has missing imports.
fn missing_imports_error(container_image: &ContainerImage<'_>, missing: &[String]) -> Option<String> {
    if missing.is_empty() {
        return None;
    }
    let mut names = missing.iter().take(SHOWN_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    if missing.len() > SHOWN_MAX {
        names.push_str(&format!(" and {} more", missing.len() - SHOWN_MAX));
    }
    let container = container_image.container;
    let image = container_image.image.reference;
    Some(format!("container \"{container}\": image \"{image}\" has imports that no node provides: {names}"))
}
