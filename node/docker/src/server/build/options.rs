//! The parameters of `POST /build`.

use std::collections::BTreeMap;

use builder::Process;
use builder::contract::{BuildRequest, Context, RunSettings};
use dockerfile::BUILDKIT_ADVICE;
use dockerfile::plan::{Network, Platform};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::containers::step_request;
use crate::error::{Error, Result};
use crate::model;
use crate::server::request::Request;

/// Parameters that limit the containers of a build, with their fields in `HostConfig`.
const NUMERIC_LIMITS: [(&str, &str); 5] = [
    ("memory", "Memory"),
    ("memswap", "MemorySwap"),
    ("cpushares", "CpuShares"),
    ("cpuperiod", "CpuPeriod"),
    ("cpuquota", "CpuQuota"),
];
const TEXT_LIMITS: [(&str, &str); 4] = [
    ("cpusetcpus", "CpusetCpus"),
    ("cpusetmems", "CpusetMems"),
    ("cgroupparent", "CgroupParent"),
    ("isolation", "Isolation"),
];

pub(super) fn parse(request: &Request) -> Result<BuildRequest> {
    let refused = [
        (
            request.text("remote") == "client-session",
            "the BuildKit client that is built into old Docker releases: use docker buildx",
        ),
        (request.flag("squash"), "--squash"),
        (!request.text("securityopt").is_empty(), "--security-opt for builds"),
        (!json::<Vec<Value>>(request, "outputs")?.is_empty(), "outputs in the classic API: use docker buildx"),
    ];
    if let Some((_, option)) = refused.into_iter().find(|(is_set, _)| *is_set) {
        return Err(Error::unsupported(format!("{option}. {BUILDKIT_ADVICE}")));
    }

    let given = |name| Some(request.text(name).to_owned()).filter(|text| !text.is_empty());
    if let Some(platform) = given("platform") {
        platform.parse::<Platform>().map_err(|error| Error::Invalid(error.to_string()))?;
    }
    // An argument without a value keeps the Dockerfile's default.
    let arguments = json::<BTreeMap<String, Option<String>>>(request, "buildargs")?.into_iter();

    Ok(BuildRequest {
        context: given("remote").map_or_else(|| Context::Upload(String::new()), Context::Remote),
        dockerfile: request.text("dockerfile").to_owned(),
        target: given("target"),
        platforms: given("platform").into_iter().collect(),
        arguments: arguments.filter_map(|(name, value)| Some((name, value?))).collect(),
        labels: json(request, "labels")?,
        no_cache: request.flag("nocache").then(Vec::new),
        always_pull: request.flag("pull"),
        cache_from: json(request, "cachefrom")?,
        is_classic: request.text("version") != "2",
        run: run_settings(request)?,
        ..BuildRequest::default()
    })
}

fn run_settings(request: &Request) -> Result<RunSettings> {
    let mut settings = RunSettings {
        extra_hosts: request
            .values("extrahosts")
            .into_iter()
            .filter(|host| !host.is_empty())
            .map(str::to_owned)
            .collect(),
        shm_size: request.number("shmsize")?.filter(|size| *size > 0),
        ..RunSettings::default()
    };
    match request.text("networkmode") {
        "" | "default" => {}
        "none" => settings.network = Some(Network::None),
        "host" => settings.network = Some(Network::Host),
        name => settings.named_network = Some(name.to_owned()),
    }

    for (parameter, field) in NUMERIC_LIMITS {
        settings.resources.extend(request.number::<i64>(parameter)?.map(|value| (field.to_owned(), value.to_string())));
    }
    settings.resources.extend(
        TEXT_LIMITS.map(|(parameter, field)| (field.to_owned(), Value::from(request.text(parameter)).to_string())),
    );
    settings.resources.insert("Ulimits".to_owned(), Value::Array(json(request, "ulimits")?).to_string());

    // A mistake is reported even if every step is cached.
    step_request(&Process { settings: settings.clone(), ..Process::default() }).map(|_| settings)
}

/// Decodes a parameter that is JSON.
fn json<T: DeserializeOwned + Default>(request: &Request, name: &str) -> Result<T> {
    let invalid = |error: serde_json::Error| Error::Invalid(format!("invalid parameter {name}: {error}"));
    let value = model::parse(request.text(name).as_bytes())?;
    Ok(serde_json::from_value::<Option<T>>(value).map_err(invalid)?.unwrap_or_default())
}
