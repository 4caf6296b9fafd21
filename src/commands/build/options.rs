//! Translates the flags of `build` into a request of the classic API.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStringExt;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use builder::ContextArchive;
use cli::arguments::BuildImage;
use registry_client::Reference;
use sdk::registry_login;
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

/// Maximum number of bytes of all secrets, which must fit into the head of the request.
const SECRETS_SIZE_MAX: usize = 256 << 10;
/// The variable that makes a build reproducible. Tools take it from the environment.
const EPOCH: &str = "SOURCE_DATE_EPOCH";

pub(super) fn request(
    options: &BuildImage,
    tags: &[String],
    archive: &ContextArchive,
) -> anyhow::Result<http::request::Builder> {
    let with_value = |argument: &str| match argument.split_once('=') {
        Some((name, value)) => Some((name.to_owned(), value.to_owned())),
        None => Some((argument.to_owned(), std::env::var(argument).ok()?)),
    };
    let arguments = [EPOCH].into_iter().chain(options.arguments.iter().map(String::as_str));
    let arguments: BTreeMap<String, String> = arguments.filter_map(with_value).collect_btree();
    let labels: BTreeMap<&str, &str> =
        options.labels.iter().map(|label| label.split_once('=').unwrap_or((label, ""))).collect_btree();

    let mut url = reqwest::Url::parse("http://docker/build")?;
    url.query_pairs_mut().extend_pairs(tags.iter().map(|tag| ("t", tag))).extend_pairs([
        ("dockerfile", ContextArchive::DOCKERFILE.to_owned()),
        ("target", options.target.clone().unwrap_or_default()),
        ("platform", options.platform.clone().unwrap_or_default()),
        ("networkmode", options.network.clone().unwrap_or_default()),
        ("nocache", options.no_cache.to_string()),
        ("pull", options.pull.to_string()),
        ("buildargs", json!(arguments).to_string()),
        ("labels", json!(labels).to_string()),
    ]);

    let images = archive.images(options.target.clone(), arguments);
    Ok(http::Request::post(format!("/build?{}", url.query().unwrap_or_default()))
        .header("x-registry-config", STANDARD.encode(logins(&images)?.to_string()))
        .header("x-bireme-secrets", STANDARD.encode(secrets(&options.secrets)?.to_string())))
}

/// Returns the saved credentials for the registries of images.
fn logins(images: &[String]) -> anyhow::Result<Value> {
    let mut logins = Map::new();
    for reference in images.iter().filter_map(|image| image.parse::<Reference>().ok()) {
        if let Some(login) = registry_login::credentials(&reference)? {
            logins.insert(
                reference.registry().to_owned(),
                json!({"username": login.username, "password": login.password}),
            );
        }
    }
    Ok(logins.into())
}

fn secrets(flags: &[String]) -> anyhow::Result<Value> {
    let (mut secrets, mut size) = (Map::new(), 0);
    for flag in flags {
        let (id, value) = read_secret(flag).with_context(|| format!("--secret {flag}"))?;
        size += value.len();
        anyhow::ensure!(
            size <= SECRETS_SIZE_MAX,
            "the secrets have more than {SECRETS_SIZE_MAX} bytes: use docker buildx"
        );
        secrets.insert(id.to_owned(), STANDARD.encode(value).into());
    }
    Ok(secrets.into())
}

/// Reads a secret from a file or a variable. With neither, its id names a variable if one is set, and else a file.
fn read_secret(flag: &str) -> anyhow::Result<(&str, Vec<u8>)> {
    let (mut id, mut file, mut variable) = (None, None, None);
    for field in flag.split(',') {
        match field.split_once('=') {
            Some(("id", value)) => id = Some(value),
            Some(("src" | "source", value)) => file = Some(value),
            Some(("env", value)) => variable = Some(value),
            _ => anyhow::bail!("unexpected {field:?}: use id=NAME,src=FILE or id=NAME,env=VARIABLE"),
        }
    }

    let id = id.context("it has no id")?;
    let variable = variable.or_else(|| (file.is_none() && std::env::var_os(id).is_some()).then_some(id));
    let value = match (variable, file.unwrap_or(id)) {
        (Some(name), _) => {
            std::env::var_os(name).with_context(|| format!("the variable {name} is not set"))?.into_vec()
        }
        (None, path) => std::fs::read(path).with_context(|| format!("cannot read {path}"))?,
    };
    Ok((id, value))
}
