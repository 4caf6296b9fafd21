//! Image operations.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use crate::v1::{
    self, AuthConfig, ImageFsInfoRequest, ImageSpec, ImageStatusRequest, ListContainersRequest, ListImagesRequest,
    PullImageRequest, RemoveImageRequest,
};
use async_trait::async_trait;
use runtime::images::remote_kind;
use runtime_contract::{Credentials, Image, ImageService, NamedImage, Reference, Result, RuntimeError, SandboxKind};
use std_ext::CollectBTree;

use super::client::{REQUEST_TIMEOUT, call_with_timeout, error_text, to_runtime_error};
use super::{Inner, RemoteRuntime};

/// Longest pull. The kubelet waits forever, but a registry that is silent for so long does not recover.
const PULL_LIMIT: Duration = Duration::from_hours(2);
/// User name that marks the password as an identity token (`docker login`).
const TOKEN_USER: &str = "<token>";

fn image_spec(image: &str) -> Option<ImageSpec> {
    Some(ImageSpec { image: image.to_owned(), ..ImageSpec::default() })
}

/// Converts an image. The least of its digest references is the id, whatever name was used.
fn from_cri(image: &v1::Image) -> Image {
    let id = image.repo_digests.iter().min().unwrap_or(&image.id);
    let user = image.uid.as_ref().map(|uid| uid.value.to_string());
    Image {
        id: id.clone(),
        reference: image.repo_tags.first().unwrap_or(id).clone(),
        kind: SandboxKind::Linux,
        size: image.size,
        user: user.or_else(|| Some(image.username.clone()).filter(|name| !name.is_empty())),
        imports: Vec::new(),
        exports: Vec::new(),
        uses_stores: false,
    }
}

async fn list_cri_images(inner: &Inner) -> Result<Vec<v1::Image>> {
    let response =
        call_with_timeout(REQUEST_TIMEOUT, inner.client.images().list_images(ListImagesRequest::default())).await;
    Ok(response.map_err(|status| to_runtime_error("list images", &status))?.images)
}

/// Returns all local images.
pub(super) async fn list(inner: &Inner) -> Result<Vec<Image>> {
    Ok(list_cri_images(inner).await?.iter().map(from_cri).collect())
}

/// Returns a local image.
pub(super) async fn status(inner: &Inner, reference: &str, kind: Option<SandboxKind>) -> Result<Option<Image>> {
    if kind == Some(SandboxKind::Wasm) {
        return Ok(None);
    }
    let request = ImageStatusRequest { image: image_spec(reference), verbose: false };
    let image = call_with_timeout(REQUEST_TIMEOUT, inner.client.images().image_status(request)).await;
    let image = image.map_err(|status| to_runtime_error(format!("find image {reference}"), &status))?.image;
    Ok(image.map(|image| Image { reference: reference.to_owned(), ..from_cri(&image) }))
}

/// Returns the user that an image configures.
pub(super) async fn user(inner: &Inner, image: &str) -> Result<Option<String>> {
    Ok(status(inner, image, None).await?.and_then(|image| image.user))
}

/// Pulls an image. A runtime would unpack a Wasm artifact as layers and fail with a misleading message, so the registry
/// is queried first; if that fails, the runtime's own pull reports the reason. Under a name that the runtime has, it ran
/// a Linux image, and registries such as Docker Hub count each query.
pub(super) async fn pull(
    inner: &Inner,
    reference: &str,
    kind: Option<SandboxKind>,
    credentials: Option<Credentials>,
) -> Result<Image> {
    let pull_error = |message: String| RuntimeError::Image { reason: "ErrImagePull", message };
    let parsed: Reference = reference.parse().map_err(|error| pull_error(format!("{error}")))?;
    let has_image = || async { matches!(status(inner, &parsed.to_string(), None).await, Ok(Some(_))) };
    let detected_kind = match kind {
        Some(kind) => Some(kind),
        None if has_image().await => Some(SandboxKind::Linux),
        None => remote_kind::detect_remote_kind(&inner.node.registry, &parsed, credentials.as_ref())
            .await
            .inspect_err(|error| tracing::debug!(%error, reference, "unknown kind of image; the runtime pulls it"))
            .ok(),
    };
    if detected_kind == Some(SandboxKind::Wasm) {
        return inner.unsupported(&format!("run Wasm artifact {reference}"));
    }
    let request = PullImageRequest {
        image: image_spec(&parsed.to_string()),
        auth: credentials.map(auth_config),
        sandbox_config: None,
    };
    let pulled_image = Box::pin(call_with_timeout(PULL_LIMIT, inner.client.images().pull_image(request))).await;
    let pulled_image = pulled_image.map_err(|status| pull_error(error_text(&status)))?.image_ref;
    let image = status(inner, &pulled_image, None).await?;
    let image = image.ok_or_else(|| pull_error(format!("image {reference} was removed right after the pull")))?;
    Ok(Image { reference: reference.to_owned(), ..image })
}

fn auth_config(credentials: Credentials) -> AuthConfig {
    let Credentials { username, password } = credentials;
    if username == TOKEN_USER {
        return AuthConfig { identity_token: password, ..AuthConfig::default() };
    }
    AuthConfig { username, password, ..AuthConfig::default() }
}

/// Removes images that neither `used` nor any container uses. Returns the bytes freed.
pub(super) async fn remove_unused(inner: &Inner, used: &[String]) -> Result<u64> {
    let containers =
        call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().list_containers(ListContainersRequest::default()))
            .await;
    let containers = containers.map_err(|status| to_runtime_error("list containers", &status))?.containers;
    let used_by_containers = containers.into_iter().flat_map(|container| [container.image_ref, container.image_id]);
    let used_names: BTreeSet<String> =
        used.iter().cloned().chain(used_by_containers).chain(inner.info.sandbox_image.clone()).collect_btree();
    let mut freed = 0;
    for image in list_cri_images(inner).await? {
        let mut names = image.repo_tags.iter().chain(&image.repo_digests).chain([&image.id]);
        if image.pinned || names.any(|name| used_names.contains(name)) {
            continue;
        }
        let response = call_with_timeout(
            REQUEST_TIMEOUT,
            inner.client.images().remove_image(RemoveImageRequest { image: image_spec(&image.id) }),
        )
        .await;
        response.map_err(|status| to_runtime_error(format!("remove image {}", image.id), &status))?;
        freed += image.size;
    }
    Ok(freed)
}

/// Returns the directory of images.
pub(super) async fn image_dir(inner: &Inner) -> Result<PathBuf> {
    let file_systems =
        call_with_timeout(REQUEST_TIMEOUT, inner.client.images().image_fs_info(ImageFsInfoRequest {})).await;
    let file_systems =
        file_systems.map_err(|status| to_runtime_error("query the image directory", &status))?.image_filesystems;
    let dir = file_systems.into_iter().find_map(|system| Some(PathBuf::from(system.fs_id?.mountpoint)));
    dir.ok_or_else(|| RuntimeError::NotFound("image directory".to_owned()))
}

#[async_trait]
impl ImageService for RemoteRuntime {
    async fn named_images(&self) -> Result<Vec<NamedImage>> {
        let images = list_cri_images(&self.inner).await?;
        let named = images.iter().flat_map(|cri_image| {
            let image = from_cri(cri_image);
            let with_tag =
                move |tag: &String| NamedImage { reference: tag.clone(), forced: None, image: image.clone() };
            cri_image.repo_tags.iter().map(with_tag)
        });
        Ok(named.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_one_id_under_all_its_names() {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let cri_image = v1::Image {
            id: "sha256:c".to_owned(),
            repo_tags: texts(&["b/i:1", "a/i:1"]),
            repo_digests: texts(&["b/i@sha256:1", "a/i@sha256:1"]),
            username: "web".to_owned(),
            ..v1::Image::default()
        };
        let image = from_cri(&cri_image);
        assert_eq!((image.id.as_str(), image.reference.as_str()), ("a/i@sha256:1", "b/i:1"));
        assert_eq!(image.user.as_deref(), Some("web"));
        let imported = v1::Image { repo_digests: Vec::new(), uid: Some(v1::Int64Value { value: 5 }), ..cri_image };
        assert_eq!((from_cri(&imported).id, from_cri(&imported).user.as_deref()), ("sha256:c".to_owned(), Some("5")));
    }
}
