//! The translation of `--output` and `--cache-to` into destinations.

use crate::error::Error;
use crate::options::parse_bool;
use crate::proto::{SolveRequest, TypedOptions};

/// Attributes of outputs that are applied, that only concern the client, or that ask for the usual behavior.
const KNOWN_ATTRIBUTES: [&str; 12] = [
    "name",
    "name-canonical",
    "push",
    "push-by-digest",
    "tar",
    "context",
    "mode",
    "prefer-image-digest",
    "unpack",
    "oci-mediatypes",
    "oci-artifact",
    "buildinfo-attrs",
];

/// A place for the result of a build. `exporter` is the position by which the client knows one of its outputs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The node's image store, and with `push` registries.
    Image { names: Vec<String>, push: bool },
    /// Repositories of registries, without a tag.
    ByDigest { names: Vec<String> },
    /// An image archive on the client.
    OciArchive { exporter: usize, names: Vec<String> },
    /// An OCI layout in a directory of the client, which has at most one.
    OciLayout { names: Vec<String> },
    /// An archive of the files on the client.
    Tar { exporter: usize },
    /// A directory on the client.
    Directory { exporter: usize },
    /// The cache in a registry.
    Cache { reference: String, ignores_errors: bool },
    /// The cache in a directory of the client.
    LocalCache { directory: String, ignores_errors: bool },
}

/// The destinations of a build, and warnings about attributes that have no effect.
#[derive(Debug, Default)]
pub(crate) struct Outputs {
    pub(crate) destinations: Vec<Destination>,
    pub(crate) warnings: Vec<String>,
}

/// Translates the outputs of a request, so that unsupported ones are refused before anything is built.
pub(crate) fn parse(request: &SolveRequest) -> Result<Outputs, Error> {
    if request.enable_session_exporter {
        return Err(Error::unsupported("session exporters", "use --output"));
    }
    let single = [TypedOptions { r#type: request.exporter.clone(), attrs: request.exporter_attrs.clone() }];
    let is_old_client = request.exporters.is_empty() && !request.exporter.is_empty();
    let exporters = if is_old_client { &single[..] } else { &request.exporters };

    let mut outputs = Outputs::default();
    for (position, options) in exporters.iter().enumerate() {
        outputs.destinations.extend(destination(position, options)?);
        let unknown = options.attrs.keys().filter(|name| !KNOWN_ATTRIBUTES.contains(&name.as_str()));
        outputs.warnings.extend(unknown.map(|name| format!("Bireme ignores the output option {name:?}")));
    }
    for options in request.cache.iter().flat_map(|cache| &cache.exports) {
        outputs.destinations.extend(cache_destination(options)?);
    }
    Ok(outputs)
}

fn destination(exporter: usize, options: &TypedOptions) -> Result<Option<Destination>, Error> {
    let names = options.attrs.get("name").into_iter().flat_map(|names| names.split(','));
    let names: Vec<_> = names.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();

    Ok(Some(match options.r#type.as_str() {
        kind @ ("moby" | "image" | "registry") => {
            let push = flag(options, "push")?.unwrap_or(kind == "registry");
            if push && names.is_empty() {
                return Err(Error::invalid("the output's name", "", "a tag to push to"));
            }
            match flag(options, "push-by-digest")? {
                Some(true) if push => Destination::ByDigest { names },
                _ => Destination::Image { names, push },
            }
        }
        "oci" | "docker" if flag(options, "tar")? == Some(false) => Destination::OciLayout { names },
        "oci" | "docker" => Destination::OciArchive { exporter, names },
        "tar" => Destination::Tar { exporter },
        "local" => Destination::Directory { exporter },
        "cacheonly" => return Ok(None),
        other => {
            let advice = "use image, registry, docker, oci, tar, local or cacheonly";
            return Err(Error::unsupported(format!("the output type {other:?}"), advice));
        }
    }))
}

fn cache_destination(options: &TypedOptions) -> Result<Option<Destination>, Error> {
    let ignores_errors = flag(options, "ignore-error")?.unwrap_or(false);
    let required = |name: &str, expected| {
        let value = options.attrs.get(name).filter(|value| !value.is_empty());
        value.cloned().ok_or_else(|| Error::invalid(&format!("{name} of --cache-to"), "", expected))
    };

    match options.r#type.as_str() {
        // Every image that the builder makes can serve as a cache.
        "inline" => Ok(None),
        "registry" => {
            Ok(Some(Destination::Cache { reference: required("ref", "an image reference")?, ignores_errors }))
        }
        "local" => Ok(Some(Destination::LocalCache { directory: required("dest", "a directory")?, ignores_errors })),
        other => {
            Err(Error::unsupported(format!("--cache-to type={other}"), "use type=registry, type=local or type=inline"))
        }
    }
}

/// Reads a boolean attribute, which is true if it has no value.
fn flag(options: &TypedOptions, name: &str) -> Result<Option<bool>, Error> {
    let parse = |value: &String| match value.as_str() {
        "" => Ok(true),
        value => parse_bool(value).ok_or_else(|| Error::invalid(name, value, "true or false")),
    };
    options.attrs.get(name).map(parse).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::CacheOptions;

    /// Parses texts such as `image push=true`.
    fn typed(texts: &[&str]) -> Vec<TypedOptions> {
        let parse = |text: &&str| {
            let mut words = text.split(' ');
            let r#type = words.next().unwrap().to_owned();
            let attrs = words.map(|word| word.split_once('=').unwrap()).map(|(key, value)| (key.into(), value.into()));
            TypedOptions { r#type, attrs: attrs.collect() }
        };
        texts.iter().map(parse).collect()
    }

    fn outputs(exporters: &[&str], caches: &[&str]) -> Result<Outputs, Error> {
        let cache = Some(CacheOptions { exports: typed(caches), imports: vec![] });
        parse(&SolveRequest { exporters: typed(exporters), cache, ..Default::default() })
    }

    #[test]
    fn outputs_keep_their_positions() {
        let exporters =
            ["moby name=a,b push=true", "cacheonly", "local", "docker name=a compression=zstd", "tar", "oci tar=false"];
        let outputs = outputs(&exporters, &["inline", "registry ref=r/cache mode=max"]).unwrap();
        let expected = [
            Destination::Image { names: vec!["a".into(), "b".into()], push: true },
            Destination::Directory { exporter: 2 },
            Destination::OciArchive { exporter: 3, names: vec!["a".into()] },
            Destination::Tar { exporter: 4 },
            Destination::OciLayout { names: vec![] },
            Destination::Cache { reference: "r/cache".into(), ignores_errors: false },
        ];
        assert_eq!(outputs.destinations, expected);
        assert_eq!(outputs.warnings, ["Bireme ignores the output option \"compression\""]);
    }

    #[test]
    fn older_clients_have_one_exporter() {
        let outputs = parse(&SolveRequest { exporter: "moby".into(), ..Default::default() }).unwrap();
        assert_eq!(outputs.destinations, [Destination::Image { names: vec![], push: false }]);
    }

    #[test]
    fn unsupported_outputs_are_refused_by_name() {
        for (exporter, name) in
            [("image name=a push=perhaps", "perhaps"), ("registry", "a tag to push to"), ("iso", "\"iso\"")]
        {
            assert!(outputs(&[exporter], &[]).unwrap_err().to_string().contains(name), "{exporter}");
        }
        assert!(outputs(&[], &["gha"]).unwrap_err().to_string().contains("--cache-to type=gha"));
    }
}
