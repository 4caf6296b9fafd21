//! Handlers for the images of the node.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::StatusCode;
use regex::Regex;
use registry_client::Reference;
use registry_client::image_builder::copy_uncompressed;
use runtime::images::UNNAMED_REPOSITORY;
use serde_json::{Map, Value, json};
use std_ext::error_chain;

use super::inspect::{DRIVER, merged};
use super::request::Request;
use super::response::{self, JSON, Response, TAR};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::images::{Image, Revision, created, digest_of, familiar, import_error, parse_reference};
use crate::model::Config;
use crate::{spec, time};

const FILTERS: [&str; 7] = ["before", "dangling", "label", "label!", "reference", "since", "until"];
/// The version of the API since which the config of an image has only the fields that are set.
const SPARSE_CONFIG_SINCE: u32 = 52;

pub(super) async fn list(engine: &Engine, request: &Request) -> Result<Response> {
    let filters = request.filters(&FILTERS)?;
    let (dangling, mut before, mut since) = (filters.flag("dangling")?, filters.until()?, i64::MIN);
    for name in filters.values("before") {
        before = before.min(engine.image(name).await?.created());
    }
    for name in filters.values("since") {
        since = since.max(engine.image(name).await?.created());
    }
    // API 1.24 has a parameter instead of the filter.
    let patterns = filters.values("reference").iter().map(String::as_str).chain(request.values("filter"));
    let patterns = patterns.filter(|pattern| !pattern.is_empty()).map(reference_pattern).collect::<Result<Vec<_>>>()?;

    let mut images = engine.images().await?;
    images.retain_mut(|image| {
        let is_selected = dangling.is_none_or(|dangling| dangling == image.names.tags.is_empty())
            && (since < image.created() && image.created() < before)
            && filters.allows_labels(&image.labels());
        for names in [&mut image.names.tags, &mut image.names.digests] {
            names.retain(|name| patterns.is_empty() || patterns.iter().any(|pattern| pattern.is_match(name)));
        }
        is_selected && (patterns.is_empty() || !image.names.tags.is_empty() || !image.names.digests.is_empty())
    });
    Ok(response::ok(&images.iter().map(|image| summarize(engine, image)).collect()))
}

/// Translates a pattern with `*` and `?`, which matches a reference with or without its tag.
fn reference_pattern(pattern: &str) -> Result<Regex> {
    let translated = regex::escape(familiar(pattern)).replace(r"\*", "[^/]*").replace(r"\?", "[^/]");
    Regex::new(&format!("^{translated}([:@][^/]*)?$"))
        .map_err(|_| Error::invalid("filter reference", pattern, "a shorter pattern"))
}

pub(super) fn summarize(engine: &Engine, image: &Image) -> Value {
    json!({
        "Id": image.id,
        "ParentId": text(image, "parent"),
        "RepoTags": image.names.tags,
        "RepoDigests": image.names.digests,
        "Descriptor": image.descriptor,
        "Created": image.created() / time::SECOND,
        "Size": image.size(),
        "VirtualSize": image.size(),
        "SharedSize": -1,
        "Labels": image.labels(),
        "Containers": engine.image_users(&image.id).len(),
    })
}

fn text<'a>(image: &'a Image, key: &str) -> &'a str {
    image.field(key).as_str().unwrap_or_default()
}

pub(super) async fn inspect(engine: &Engine, name: &str, request: &Request) -> Result<Response> {
    let image = engine.image_for(name, &request.platforms("platform")?).await?;
    let config = Some(image.field("config")).filter(|config| config.is_object()).cloned().unwrap_or_else(|| json!({}));
    let config =
        if request.api_minor < SPARSE_CONFIG_SINCE { merged(json!(Config::default()), config) } else { config };
    let platform = image.platform();

    Ok(response::ok(&json!({
        "Id": image.id,
        "RepoTags": image.names.tags,
        "RepoDigests": image.names.digests,
        "Descriptor": image.descriptor,
        "Parent": text(&image, "parent"),
        "Comment": text(&image, "comment"),
        "Author": text(&image, "author"),
        "Created": time::format(image.created()),
        "Container": text(&image, "container"),
        "ContainerConfig": image.field("container_config"),
        "Config": config,
        "Architecture": platform.architecture,
        "Variant": platform.variant.unwrap_or_default(),
        "Os": platform.os,
        "Size": image.size(),
        "VirtualSize": image.size(),
        "GraphDriver": {"Name": DRIVER, "Data": {}},
        "RootFS": {"Type": "layers", "Layers": image.field("rootfs")["diff_ids"]},
        "Metadata": {"LastTagTime": time::format(0)},
    })))
}

pub(super) async fn history(engine: &Engine, name: &str, request: &Request) -> Result<Response> {
    let image = engine.image_for(name, &request.platforms("platform")?).await?;
    let recorded = image.field("history").as_array().filter(|history| !history.is_empty()).cloned();
    let mut sizes = image.layers.iter().map(|layer| layer.size);

    let describe = |step: Value| {
        json!({
            "Id": "<missing>",
            "Created": created(&step["created"]) / time::SECOND,
            "CreatedBy": step["created_by"].as_str().unwrap_or_default(),
            "Comment": step["comment"].as_str().unwrap_or_default(),
            "Size": if step["empty_layer"] == true { 0 } else { sizes.next().unwrap_or(0) },
            "Tags": null,
        })
    };
    let mut steps: Vec<Value> =
        recorded.unwrap_or_else(|| vec![json!({}); image.layers.len()]).into_iter().map(describe).collect();
    steps.reverse();
    if let Some(newest) = steps.first_mut() {
        (newest["Id"], newest["Tags"]) = (json!(image.id), json!(image.names.tags));
    }
    Ok(response::ok(&steps.into()))
}

/// Joins a repository and a tag or digest, which may be empty.
pub(super) fn reference(repository: &str, tag: &str) -> Result<Reference> {
    if tag.is_empty() {
        return parse_reference(repository);
    }
    let parsed = parse_reference(repository)?;
    let separator = if tag.contains(':') { '@' } else { ':' };
    parse_reference(&format!("{}/{}{separator}{tag}", parsed.registry(), parsed.repository()))
}

/// Returns the name for a new image, if the request has one.
fn new_name(request: &Request) -> Result<Option<Reference>> {
    Some(request.text("repo"))
        .filter(|name| !name.is_empty())
        .map(|name| reference(name, request.text("tag")))
        .transpose()
}

pub(super) async fn tag(engine: &Engine, name: &str, request: &Request) -> Result<Response> {
    engine.tag_image(name, reference(request.text("repo"), request.text("tag"))?).await?;
    Ok(response::empty(StatusCode::CREATED))
}

pub(super) async fn remove(engine: &Engine, name: &str, request: &Request) -> Result<Response> {
    Ok(response::ok(&json!(engine.remove_image(name, &request.platforms("platforms")?, request.flag("force")).await?)))
}

pub(super) async fn prune(engine: &Engine, request: &Request) -> Result<Response> {
    let (steps, bytes) = engine.prune_images(&request.filters(&["dangling", "label", "label!", "until"])?).await?;
    Ok(response::ok(&json!({"ImagesDeleted": steps, "SpaceReclaimed": bytes})))
}

pub(super) async fn commit(engine: &Arc<Engine>, mut request: Request) -> Result<Response> {
    let container = engine.container(request.text("container"))?;
    let mut config: Config = request.decode().await?;
    config.inherit(container.read(|record| record.config.clone()));
    request.values("changes").iter().try_for_each(|change| spec::changes::apply(&mut config, change))?;

    let revision = Revision { author: request.text("author").to_owned(), comment: request.text("comment").to_owned() };
    let image =
        engine.commit(&container, &config, revision, new_name(&request)?, request.flag_or("pause", true)).await?;
    Ok(response::created(&json!({"Id": image.id})))
}

/// Makes an image of a tar archive of a file system.
pub(super) async fn import(engine: &Engine, mut request: Request) -> Result<Response> {
    if request.text("fromSrc") != "-" {
        return Err(Error::unsupported("importing from a URL: download the archive, and import the file"));
    }
    if spec::required_kind("", request.text("platform"))?.is_some() {
        return Err(Error::unsupported("importing a file system for the platform wasi/wasm"));
    }
    let mut config = Config::default();
    request.values("changes").iter().try_for_each(|change| spec::changes::apply(&mut config, change))?;

    let comment = Some(request.text("message")).filter(|text| !text.is_empty()).unwrap_or("Imported from -").to_owned();
    let document = Revision { comment, ..Revision::default() }.document(Map::new(), &config, "");
    let (name, archive) = (new_name(&request)?, request.reader());
    let image = engine.add_layer(Vec::new(), document, name, move |out| copy_uncompressed(archive, out)).await?;
    engine.publish_image("import", &image.id, &image.id);
    Ok(response::ok(&json!({"status": image.id})))
}

/// Loads an archive of images. Clients expect a failure as a line of the response.
pub(super) async fn load(engine: &Engine, mut request: Request) -> Response {
    let loaded = match engine.runtime.images().load(request.reader()).await {
        Ok(loaded) => loaded,
        Err(error) => return response::whole(StatusCode::OK, JSON, response::error_line(&import_error(error))),
    };

    let lines = loaded.iter().map(|(reference, stored)| {
        let (reference, id) = (reference.to_string(), digest_of(&stored.image));
        engine.publish_image("load", id, id);
        let text = match reference.starts_with(UNNAMED_REPOSITORY) {
            true => format!("Loaded image ID: {id}\n"),
            false => format!("Loaded image: {}\n", familiar(&reference)),
        };
        Ok(response::line(&json!({"stream": text})))
    });
    response::chunked(JSON, futures::stream::iter(lines.collect::<Vec<_>>()))
}

pub(super) async fn save(engine: &Engine, names: &[&str], request: &Request) -> Result<Response> {
    let mut all = BTreeSet::new();
    for name in names {
        let tags = tags_in_repository(engine, name).await?;
        if tags.is_empty() {
            let image = engine.image(name).await?;
            engine.publish_image("save", &image.id, &image.id);
            all.insert((*name).to_owned());
        }
        all.extend(tags);
    }
    let all = Vec::from_iter(all);
    check_platforms(engine, &all, request).await?;

    let archive = engine.runtime.images().export(&all);
    Ok(response::received(TAR, archive.map_err(|error| Error::Invalid(error_chain(&error)))?))
}

/// Fails unless images are for the platforms that a request asks for.
pub(super) async fn check_platforms(engine: &Engine, names: &[String], request: &Request) -> Result<()> {
    let platforms = request.platforms("platform")?;
    for name in names.iter().filter(|_| !platforms.is_empty()) {
        engine.image_for(name, &platforms).await?;
    }
    Ok(())
}

/// Lists the tagged references of a repository. A name with a tag or digest is no repository.
pub(super) async fn tags_in_repository(engine: &Engine, name: &str) -> Result<Vec<String>> {
    let tags = engine.images().await?.into_iter().flat_map(|image| image.names.tags);
    Ok(tags.filter(|tag| tag.rsplit_once(':').is_some_and(|(repository, _)| repository == familiar(name))).collect())
}
