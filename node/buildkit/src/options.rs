//! The translation of frontend options into a [`BuildRequest`].
//!
//! Each step removes the options that it understands. Any that remain are refused, because they might be restrictions.

mod contexts;
mod run;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use builder::contract::{BuildRequest, Built, LocalCache};
use dockerfile::BUILDKIT_ADVICE;
use std_ext::CollectBTree;

pub(crate) use self::contexts::session_directory;
use crate::error::Error;
use crate::proto::TypedOptions;
use crate::proto::frontend::SolveRequest;
use crate::rendezvous::Rendezvous;

/// Prefixes of options that only inform: about the client's repository and abilities, or about another option.
const INFORMATIONAL: [&str; 7] =
    ["vcs:", "frontend.caps", "cmdline", "multi-platform", "input:", "input-metadata:", "sharedkey:"];

/// The parts of a build's environment that the meaning of its options depends on.
pub(crate) struct Origin<'a> {
    /// The session's name for the directory of the build context, which is the same in each build.
    pub(crate) shared_key: &'a str,
    /// `--allow`.
    pub(crate) entitlements: &'a [String],
    /// `--cache-from`, which clients may repeat in the options.
    pub(crate) cache_imports: &'a [TypedOptions],
    /// The results that can be contexts.
    pub(crate) results: &'a Rendezvous<Built>,
}

/// The meaning of a frontend call.
#[derive(Debug)]
pub(crate) struct ParsedCall {
    pub(crate) action: Action,
    pub(crate) request: BuildRequest,
    /// By the name of a directory, the id of the session that has it, if that is not the build's own.
    pub(crate) shared_sessions: BTreeMap<String, String>,
    pub(crate) warnings: Vec<String>,
}

/// The operation on the Dockerfile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Build,
    Check,
}

/// Translates a call of the Dockerfile frontend.
pub(crate) fn parse(call: &SolveRequest, origin: &Origin) -> Result<ParsedCall, Error> {
    let mut options = Options(call.frontend_options.clone());
    check_frontend(&call.frontend, options.take("source"))?;
    check_attestations(options.take_prefixed("attest:"))?;
    if call.source_policies.iter().any(|policy| !policy.rules.is_empty()) {
        return Err(Error::source_policy());
    }

    let action = action(options.take("requestid").as_deref())?;
    let mut warnings = Vec::new();
    let imports = [origin.cache_imports, &call.cache_imports].concat();
    let contexts = contexts::parse(&mut options, &call.frontend_inputs, origin, action)?;
    let (cache_from, local_caches) = cache_sources(&mut options, imports, &mut warnings)?;
    let mut request = BuildRequest {
        context: contexts.main,
        dockerfile_context: contexts.dockerfile,
        named_contexts: contexts.named,
        dockerfile: options.take("filename").unwrap_or_default(),
        target: options.take("target"),
        platforms: options.take_list("platform").unwrap_or_default(),
        arguments: options.take_prefixed("build-arg:"),
        labels: options.take_prefixed("label:"),
        no_cache: options.take_list("no-cache"),
        always_pull: options.take("image-resolve-mode").is_some_and(|mode| mode == "pull"),
        cache_from,
        local_caches,
        allows_privileged: origin.entitlements.iter().any(|name| name == run::SECURITY_INSECURE),
        allows_host_network: origin.entitlements.iter().any(|name| name == run::NETWORK_HOST),
        is_classic: false,
        run: run::parse(&mut options, origin.entitlements)?,
    };
    if let Some(hostname) = options.take("hostname") {
        request.arguments.entry("BUILDKIT_SANDBOX_HOSTNAME".to_owned()).or_insert(hostname);
    }

    let shared_sessions = options.take_prefixed("local-sessionid:");
    options.refuse_rest()?;
    Ok(ParsedCall { action, request, shared_sessions, warnings })
}

/// Parses a boolean as Go does.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// The options that no step has understood yet.
struct Options(BTreeMap<String, String>);

impl Options {
    /// Removes an option. An empty value counts as none.
    fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name).filter(|value| !value.is_empty())
    }

    /// Removes an option whose values are separated by commas.
    fn take_list(&mut self, name: &str) -> Option<Vec<String>> {
        let list = self.0.remove(name)?;
        Some(list.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect())
    }

    /// Removes the options with a prefix, and returns them without it.
    fn take_prefixed(&mut self, prefix: &str) -> BTreeMap<String, String> {
        let taken = self.0.extract_if(.., |name, _| name.starts_with(prefix));
        taken.map(|(mut name, value)| (name.split_off(prefix.len()), value)).collect_btree()
    }

    fn refuse_rest(self) -> Result<(), Error> {
        match self.0.keys().find(|name| !INFORMATIONAL.iter().any(|prefix| name.starts_with(prefix))) {
            Some(name) => Err(Error::unsupported(format!("the build option {name:?}"), "remove it")),
            None => Ok(()),
        }
    }
}

/// Accepts the built-in frontend, and every version of Docker's own as an image.
fn check_frontend(frontend: &str, source: Option<String>) -> Result<(), Error> {
    let name = match (frontend, source) {
        ("dockerfile.v0", _) => return Ok(()),
        ("gateway.v0", Some(image)) if is_dockerfile_frontend(&image) => return Ok(()),
        ("gateway.v0", Some(image)) => image,
        _ => frontend.to_owned(),
    };
    Err(Error::unsupported(format!("the frontend {name:?}"), "use the syntax of docker/dockerfile"))
}

fn is_dockerfile_frontend(image: &str) -> bool {
    let path = ["docker.io/", "index.docker.io/"].iter().find_map(|host| image.strip_prefix(host)).unwrap_or(image);
    matches!(path.split([':', '@']).next(), Some("docker/dockerfile" | "docker/dockerfile-upstream"))
}

/// Accepts disabled attestations, and the inline provenance that buildx asks for by default.
fn check_attestations(attestations: BTreeMap<String, String>) -> Result<(), Error> {
    for (kind, parameters) in attestations {
        let is_set = |flag: &str| {
            let mut pairs = parameters.split(',').filter_map(|pair| pair.split_once('='));
            pairs.any(|(name, value)| name == flag && parse_bool(value) == Some(true))
        };
        let is_default = kind == "provenance" && is_set("inline-only");
        if !is_default && !is_set("disabled") {
            return Err(Error::unsupported(format!("{kind} attestations"), "remove --attest, --provenance and --sbom"));
        }
    }
    Ok(())
}

fn action(request_id: Option<&str>) -> Result<Action, Error> {
    match request_id.map(|id| id.trim_start_matches("frontend.")) {
        None => Ok(Action::Build),
        Some("lint") => Ok(Action::Check),
        Some(other) => Err(Error::unsupported(format!("--call {other}"), "use --call build or --call check")),
    }
}

/// Returns the images and directories of `--cache-from`, which clients send in several forms at once. Other sources only
/// cause a warning, because a build without them has the same result.
fn cache_sources(
    options: &mut Options,
    mut sources: Vec<TypedOptions>,
    warnings: &mut Vec<String>,
) -> Result<(Vec<String>, Vec<LocalCache>), Error> {
    if let Some(text) = options.take("cache-imports") {
        let entries: Option<Vec<serde_json::Value>> = serde_json::from_str(&text)
            .map_err(|_| Error::invalid("cache-imports", "(not shown: it may contain tokens)", "a JSON array"))?;
        sources.extend(entries.into_iter().flatten().map(|mut entry| TypedOptions {
            r#type: entry["Type"].as_str().unwrap_or_default().to_owned(),
            attrs:
                entry.get_mut("Attrs").and_then(|attrs| serde_json::from_value(attrs.take()).ok()).unwrap_or_default(),
        }));
    }
    let legacy = options.take_list("cache-from").unwrap_or_default().into_iter();
    sources.extend(
        legacy.map(|image| TypedOptions { r#type: "registry".to_owned(), attrs: [("ref".to_owned(), image)].into() }),
    );

    let (mut images, mut directories) = (Vec::new(), Vec::new());
    for TypedOptions { r#type: kind, mut attrs } in sources {
        match (kind.as_str(), attrs.remove("ref"), attrs.remove("src").zip(attrs.remove("digest"))) {
            ("registry", Some(image), _) => push_new(&mut images, image),
            ("local", _, Some((directory, digest))) => push_new(&mut directories, LocalCache { directory, digest }),
            // The client has found no cache in the directory, and says so itself.
            ("local", ..) => {}
            _ => push_new(warnings, format!("Bireme ignores --cache-from type={kind}. {BUILDKIT_ADVICE}")),
        }
    }
    Ok((images, directories))
}

fn push_new<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}
