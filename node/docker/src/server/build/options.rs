//! The parameters of `POST /build`.

use std::collections::BTreeMap;

use builder::Process;
use builder::contract::{BuildRequest, Context, RunSettings};
use dockerfile::BUILDKIT_ADVICE;
use dockerfile::plan::{Network, Platform};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std_ext::CollectBTree;

use crate::containers::step_request;
use crate::error::{Error, Result};
use crate::model::{self, UlimitSpec};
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

/// The origin of a build's context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContextSource {
    /// The body of the request, or a URL.
    Request,
    /// A directory of the session.
    Session,
    /// The body of another request with the build's id.
    OtherRequest,
}

/// The parameters that connect a build with the other connections of its client.
#[derive(Debug)]
pub(super) struct ClientLink {
    pub(super) context: ContextSource,
    /// The id of the BuildKit session.
    pub(super) session: Option<String>,
    /// The id under which the client cancels the build, or uploads its context.
    pub(super) id: Option<String>,
}

impl ContextSource {
    fn of(request: &Request) -> Self {
        match request.text("remote") {
            "client-session" => Self::Session,
            "upload-request" => Self::OtherRequest,
            _ => Self::Request,
        }
    }
}

impl ClientLink {
    pub(super) fn parse(request: &Request) -> Result<Self> {
        let given = |name| Some(request.text(name).to_owned()).filter(|text| !text.is_empty() && !is_classic(request));
        let missing = |name| Error::Invalid(format!("remote={} needs version=2 and {name}", request.text("remote")));
        match (ContextSource::of(request), given("session"), given("buildid")) {
            (ContextSource::Session, None, _) => Err(missing("session")),
            (ContextSource::OtherRequest, _, None) => Err(missing("buildid")),
            (context, session, id) => Ok(Self { context, session, id }),
        }
    }
}

fn is_classic(request: &Request) -> bool {
    request.text("version") != "2"
}

pub(super) fn parse(request: &Request) -> Result<BuildRequest> {
    let refused = [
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
    let url = given("remote").filter(|_| ContextSource::of(request) == ContextSource::Request);

    Ok(BuildRequest {
        context: url.map_or_else(|| Context::Upload(String::new()), Context::Remote),
        dockerfile: request.text("dockerfile").to_owned(),
        target: given("target"),
        platforms: given("platform").into_iter().collect(),
        arguments: arguments.filter_map(|(name, value)| Some((name, value?))).collect_btree(),
        labels: json(request, "labels")?,
        no_cache: request.flag("nocache").then(Vec::new),
        always_pull: request.flag("pull"),
        cache_from: json(request, "cachefrom")?,
        is_classic: is_classic(request),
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
    // Values that mean nothing must not give steps other keys than they have with buildx.
    for (parameter, field) in TEXT_LIMITS {
        let text = Some(request.text(parameter)).filter(|text| !text.is_empty());
        settings.resources.extend(text.map(|text| (field.to_owned(), Value::from(text).to_string())));
    }
    let ulimits = model::decode::<Vec<UlimitSpec>>(Value::Array(json(request, "ulimits")?))?.into_iter();
    settings.ulimits = ulimits.map(|UlimitSpec { name, soft, hard }| (name, soft, hard)).collect();

    // A mistake is reported even if every step is cached.
    step_request(&Process { settings: settings.clone(), ..Process::default() }).map(|_| settings)
}

/// Decodes a parameter that is JSON.
fn json<T: DeserializeOwned + Default>(request: &Request, name: &str) -> Result<T> {
    let invalid = |error: serde_json::Error| Error::Invalid(format!("invalid parameter {name}: {error}"));
    let value = model::parse(request.text(name).as_bytes())?;
    Ok(serde_json::from_value::<Option<T>>(value).map_err(invalid)?.unwrap_or_default())
}
