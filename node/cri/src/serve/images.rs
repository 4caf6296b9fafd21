//! Image service. CRI's image ids are digests: one digest is one image, under any number of names.

use std::collections::{BTreeMap, BTreeSet};

use crate::v1::image_service_server::ImageService;
use crate::v1::{
    self, AuthConfig, ImageFsInfoRequest, ImageFsInfoResponse, ImageSpec, ImageStatusRequest, ImageStatusResponse,
    Int64Value, ListImagesRequest, ListImagesResponse, PullImageRequest, PullImageResponse, RemoveImageRequest,
    RemoveImageResponse,
};
use runtime_contract::{Credentials, DockerConfig, Image, NamedImage, Reference, SandboxKind};
use serde_json::json;
use std_ext::CollectBTree;
use tonic::{Request, Response, Status};

use super::error::{none_if_not_found, to_status};
use super::inventory::find_by_id;
use super::to_cri::image_id;
use super::{CriService, from_cri, stats};
use crate::field_errors::{invalid, refuse_if};

/// Shortest digest prefix that identifies an image.
const SHORT_DIGEST: usize = 6;

impl CriService {
    /// Finds an image by reference, id, digest, or prefix of a digest.
    pub(super) async fn find_image(&self, name: &str, kind: Option<SandboxKind>) -> Result<Option<Image>, Status> {
        if name.is_empty() {
            return Err(invalid("image", "it is missing"));
        }
        if let Some(image) = self.runtime.image_status(name, kind).await.map_err(to_status)? {
            return Ok(Some(image));
        }
        let hex = name.strip_prefix("sha256:").unwrap_or(name);
        if hex.len() < SHORT_DIGEST || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(None);
        }
        let images = self.runtime.list_images().await.map_err(to_status)?;
        let digests: BTreeMap<&str, &Image> = images.iter().map(|image| (image_id(&image.id), image)).collect_btree();
        let matching = find_by_id("image", &format!("sha256:{hex}"), digests.into_iter(), |(digest, _)| digest);
        Ok(none_if_not_found(matching)?.map(|(_, image)| image.clone()))
    }

    async fn cri_images(&self, only: Option<&str>) -> Result<Vec<v1::Image>, Status> {
        let images = self.runtime.list_images().await.map_err(to_status)?;
        let names = self.runtime.named_images().await.map_err(to_status)?;
        let images = to_cri_images(&images, &names, |named| self.runtime.repo_digest(&named.reference, &named.image));
        Ok(images.into_iter().filter(|image| only.is_none_or(|id| image.id == id)).collect())
    }

    async fn image_info(&self, name: &str) -> Result<String, Status> {
        let details = self.runtime.inspect_image(name).await.map_err(to_status)?;
        Ok(json!({ "platform": details.platform, "layers": details.layers, "imageSpec": details.config }).to_string())
    }
}

/// Converts images, one for each digest with all its names.
fn to_cri_images(
    images: &[Image],
    names: &[NamedImage],
    repo_digest: impl Fn(&NamedImage) -> Option<String>,
) -> Vec<v1::Image> {
    let mut by_digest: BTreeMap<&str, v1::Image> = BTreeMap::new();
    for image in images {
        let id = image_id(&image.id);
        let user = image.user.as_deref().and_then(|user| user.split(':').next());
        let uid = user.and_then(|user| user.parse().ok());
        let username = user.filter(|_| uid.is_none());
        let entry = by_digest.entry(id).or_insert_with(|| v1::Image {
            id: id.to_owned(),
            size: image.size,
            uid: uid.map(|value| Int64Value { value }),
            username: username.unwrap_or_default().to_owned(),
            ..v1::Image::default()
        });

        let own_names = names.iter().filter(|named| named.image.id == image.id);
        let mut digests: BTreeSet<String> =
            own_names.clone().map(|named| repo_digest(named).unwrap_or_else(|| image.id.clone())).collect_btree();
        if digests.is_empty() {
            digests.insert(image.id.clone());
        }
        let tags: BTreeSet<&String> = own_names.map(|named| &named.reference).collect_btree();
        entry.repo_digests.extend(digests);
        entry.repo_tags.extend(tags.into_iter().filter(|name| !name.contains('@')).cloned());
    }
    by_digest.into_values().collect()
}

/// Reads registry credentials as from the file of `docker login`.
fn credentials(auth: &AuthConfig, image: &str) -> Result<Option<Credentials>, Status> {
    let AuthConfig { username, password, auth, identity_token, registry_token, .. } = auth;
    refuse_if(!registry_token.is_empty(), "auth.registry_token", "use registry tokens: use identity_token")?;
    if [username, auth, identity_token].iter().all(|value| value.is_empty()) {
        return Ok(None);
    }
    let reference: Reference = image.parse().map_err(|error| invalid("image", error))?;
    let entry = json!({ "username": username, "password": password, "auth": auth, "identitytoken": identity_token });
    let file = json!({ "auths": { reference.registry(): entry } }).to_string();
    let config = DockerConfig::parse(file.as_bytes()).map_err(|error| invalid("auth", error))?;
    let matching = config.credentials(&reference);
    matching.map(Some).ok_or_else(|| invalid("auth.auth", "expected user:password in base64"))
}

fn require_image(image: Option<ImageSpec>) -> Result<ImageSpec, Status> {
    image.filter(|image| !image.image.is_empty()).ok_or_else(|| invalid("image", "it is missing"))
}

#[async_trait::async_trait]
impl ImageService for CriService {
    async fn list_images(&self, request: Request<ListImagesRequest>) -> Result<Response<ListImagesResponse>, Status> {
        let filter =
            request.into_inner().filter.and_then(|filter| filter.image).filter(|image| !image.image.is_empty());
        let images = match filter {
            None => self.cri_images(None).await?,
            Some(spec) => match self.find_image(&spec.image, None).await? {
                Some(image) => self.cri_images(Some(image_id(&image.id))).await?,
                None => Vec::new(),
            },
        };
        Ok(Response::new(ListImagesResponse { images }))
    }

    async fn image_status(
        &self,
        request: Request<ImageStatusRequest>,
    ) -> Result<Response<ImageStatusResponse>, Status> {
        let ImageStatusRequest { image, verbose } = request.into_inner();
        let spec = require_image(image)?;
        let image = self.find_image(&spec.image, from_cri::handler_kind(&spec.runtime_handler)?).await?;
        let Some(image) = image else { return Ok(Response::new(ImageStatusResponse::default())) };
        let cri_image = self.cri_images(Some(image_id(&image.id))).await?.pop();
        let info = if verbose { Some(("info".to_owned(), self.image_info(&image.id).await?)) } else { None };
        Ok(Response::new(ImageStatusResponse { image: cri_image, info: info.into_iter().collect() }))
    }

    async fn pull_image(&self, request: Request<PullImageRequest>) -> Result<Response<PullImageResponse>, Status> {
        let PullImageRequest { image, auth, .. } = request.into_inner();
        let spec = require_image(image)?;
        let credentials = auth.map_or(Ok(None), |auth| credentials(&auth, &spec.image))?;
        let kind = from_cri::handler_kind(&spec.runtime_handler)?;
        let pulled = self.runtime.pull_image(&spec.image, kind, credentials, None).await.map_err(to_status)?;
        Ok(Response::new(PullImageResponse { image_ref: image_id(&pulled.id).to_owned() }))
    }

    async fn remove_image(
        &self,
        request: Request<RemoveImageRequest>,
    ) -> Result<Response<RemoveImageResponse>, Status> {
        let spec = require_image(request.into_inner().image)?;
        // Clients know which containers have exited.
        none_if_not_found(self.runtime.remove_image(&spec.image, true).await.map_err(to_status))?;
        Ok(Response::new(RemoveImageResponse {}))
    }

    async fn image_fs_info(&self, _: Request<ImageFsInfoRequest>) -> Result<Response<ImageFsInfoResponse>, Status> {
        let dir = self.config.images.clone();
        let measuring = tokio::task::spawn_blocking(move || {
            let usage = runtime_contract::disk::usage_of(&dir)?;
            Ok::<_, std::io::Error>(stats::filesystem_usage(usage, &dir))
        });
        let measure_error =
            |error: &dyn std::fmt::Display| Status::internal(format!("cannot measure the image directory: {error}"));
        let images = measuring.await.map_err(|error| measure_error(&error))?.map_err(|error| measure_error(&error))?;
        Ok(Response::new(ImageFsInfoResponse { image_filesystems: vec![images], container_filesystems: Vec::new() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_digest_is_one_image_under_all_its_names() {
        let image = |id: &str, user: &str| Image {
            id: id.to_owned(),
            reference: String::new(),
            kind: SandboxKind::Linux,
            size: 7,
            user: Some(user.to_owned()),
            imports: Vec::new(),
            exports: Vec::new(),
            uses_stores: false,
        };
        let images = [image("r/a@sha256:1", "7:8"), image("r/b@sha256:1", "7:8"), image("r/c@sha256:2", "web:staff")];
        let named = |reference: &str, image: &Image| {
            let reference = reference.to_owned();
            let image = image.clone();
            NamedImage { reference, forced: None, image }
        };
        let names = [named("r/a:1", &images[0]), named("r/b:1", &images[1]), named("r/c@sha256:2", &images[2])];
        let cri_images =
            to_cri_images(&images, &names, |named| (named.reference == "r/b:1").then(|| "r/b@sha256:9".to_owned()));
        let names_of = |image: &v1::Image| (image.id.clone(), image.repo_tags.join(" "), image.repo_digests.join(" "));
        let expected = |id: &str, tags: &str, digests: &str| (id.to_owned(), tags.to_owned(), digests.to_owned());
        assert_eq!(names_of(&cri_images[0]), expected("sha256:1", "r/a:1 r/b:1", "r/a@sha256:1 r/b@sha256:9"));
        assert_eq!(names_of(&cri_images[1]), expected("sha256:2", "", "r/c@sha256:2"));
        assert_eq!((cri_images[0].uid, cri_images[1].username.as_str()), (Some(Int64Value { value: 7 }), "web"));
    }

    #[test]
    fn credentials_are_read_in_every_form_of_docker_login() {
        let check = |auth: AuthConfig| {
            let result = credentials(&auth, "r.example.com/app").map_err(|error| error.message().to_owned());
            result.map(|result| result.map(|result| (result.username, result.password)))
        };
        let none = AuthConfig::default;
        let pair = |username: &str, password: &str| Ok(Some((username.to_owned(), password.to_owned())));
        assert_eq!(check(none()), Ok(None));
        assert_eq!(check(AuthConfig { username: "u".into(), password: "p".into(), ..none() }), pair("u", "p"));
        assert_eq!(check(AuthConfig { auth: "dTpw".into(), ..none() }), pair("u", "p"));
        assert_eq!(check(AuthConfig { identity_token: "t".into(), ..none() }), pair("<token>", "t"));
        assert!(check(AuthConfig { auth: "?".into(), ..none() }).unwrap_err().starts_with("auth.auth: "));
        assert!(check(AuthConfig { registry_token: "t".into(), ..none() }).is_err());
    }
}
