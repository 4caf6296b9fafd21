//! Routes of the registry's API (distribution specification 1.1, "Endpoints").

use http::Method;
use percent_encoding::percent_decode_str;

use super::response::ErrorResponse;
use crate::digest::Digest;
use crate::repositories::{Repository, Tag};

/// Endpoint that a path names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Endpoint {
    /// `/v2/`: tells clients that this is a registry, and whether their credentials are valid.
    Version,
    /// `/v2/token`: exchanges a password for a token.
    Token,
    /// `/v2/_catalog`: lists the repositories.
    Catalog,
    /// Tags of a repository.
    Tags(Repository),
    /// A manifest.
    Manifest(Repository, ManifestReference),
    /// A blob.
    Blob(Repository, Digest),
    /// Start of an upload.
    Uploads(Repository),
    /// An upload in progress.
    Upload(Repository, String),
    /// Manifests that refer to a manifest as their subject.
    Referrers(Repository, Digest),
}

/// Reference to a manifest within its repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ManifestReference {
    Tag(Tag),
    Digest(Digest),
}

impl Endpoint {
    /// Parses a path. For an invalid name, clients expect "not found" when they read and "invalid" when they write.
    pub(super) fn parse(method: &Method, path: &str) -> Result<Self, ErrorResponse> {
        let rest = path.strip_prefix("/v2").ok_or_else(ErrorResponse::no_path)?;
        let parts: Vec<&str> = rest.strip_prefix('/').unwrap_or(rest).split('/').collect();
        let name =
            |parts: &[&str]| parts.join("/").parse::<Repository>().map_err(|error| ErrorResponse::invalid_name(&error));
        let digest = |text: &str| text.parse::<Digest>().map_err(|error| ErrorResponse::invalid_digest(&error));
        match parts.as_slice() {
            [""] => Ok(Self::Version),
            ["token"] => Ok(Self::Token),
            ["_catalog"] => Ok(Self::Catalog),
            [repository @ .., "tags", "list"] => Ok(Self::Tags(name(repository)?)),
            [repository @ .., "blobs", "uploads"] | [repository @ .., "blobs", "uploads", ""] => {
                Ok(Self::Uploads(name(repository)?))
            }
            [repository @ .., "blobs", "uploads", upload] => Ok(Self::Upload(name(repository)?, (*upload).to_owned())),
            [repository @ .., "blobs", text] => Ok(Self::Blob(name(repository)?, digest(text)?)),
            [repository @ .., "referrers", text] => Ok(Self::Referrers(name(repository)?, digest(text)?)),
            [repository @ .., "manifests", reference] if reference.contains(':') => {
                Ok(Self::Manifest(name(repository)?, ManifestReference::Digest(digest(reference)?)))
            }
            [repository @ .., "manifests", reference] => match reference.parse() {
                Ok(tag) => Ok(Self::Manifest(name(repository)?, ManifestReference::Tag(tag))),
                Err(error) if *method == Method::PUT => Err(ErrorResponse::invalid_name(&error)),
                Err(error) => Err(ErrorResponse::manifest_unknown(&error)),
            },
            _ => Err(ErrorResponse::no_path()),
        }
    }

    /// Returns the path that [`Endpoint::parse`] turns into this endpoint.
    pub(super) fn path(&self) -> String {
        match self {
            Self::Version => "/v2/".to_owned(),
            Self::Token => "/v2/token".to_owned(),
            Self::Catalog => "/v2/_catalog".to_owned(),
            Self::Tags(repository) => format!("/v2/{repository}/tags/list"),
            Self::Manifest(repository, ManifestReference::Tag(tag)) => format!("/v2/{repository}/manifests/{tag}"),
            Self::Manifest(repository, ManifestReference::Digest(digest)) => {
                format!("/v2/{repository}/manifests/{digest}")
            }
            Self::Blob(repository, digest) => format!("/v2/{repository}/blobs/{digest}"),
            Self::Uploads(repository) => format!("/v2/{repository}/blobs/uploads/"),
            Self::Upload(repository, id) => format!("/v2/{repository}/blobs/uploads/{id}"),
            Self::Referrers(repository, digest) => format!("/v2/{repository}/referrers/{digest}"),
        }
    }

    /// Repository that the endpoint belongs to.
    pub(super) fn repository(&self) -> Option<&Repository> {
        match self {
            Self::Tags(repository)
            | Self::Manifest(repository, _)
            | Self::Blob(repository, _)
            | Self::Uploads(repository)
            | Self::Upload(repository, _)
            | Self::Referrers(repository, _) => Some(repository),
            Self::Version | Self::Token | Self::Catalog => None,
        }
    }
}

/// Returns the first value of a query parameter, decoded.
pub(super) fn query_parameter(query: Option<&str>, name: &str) -> Option<String> {
    let pairs = query?.split('&').filter_map(|pair| pair.split_once('='));
    let value = pairs.into_iter().find(|(key, _)| *key == name)?.1;
    Some(percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repository_names_may_contain_words_of_the_api() {
        let digest = Digest::of(b"x");
        let parse = |path: &str| Endpoint::parse(&Method::GET, path).ok();
        let name = |name: &str| name.parse::<Repository>().unwrap();
        assert_eq!(parse("/v2/"), Some(Endpoint::Version));
        assert_eq!(parse("/v2"), Some(Endpoint::Version));
        let tag = ManifestReference::Tag("1".parse().unwrap());
        assert_eq!(parse("/v2/a/manifests/b/manifests/1"), Some(Endpoint::Manifest(name("a/manifests/b"), tag)));
        assert_eq!(parse(&format!("/v2/blobs/blobs/{digest}")), Some(Endpoint::Blob(name("blobs"), digest)));
        assert_eq!(parse("/v2/a/blobs/uploads/"), Some(Endpoint::Uploads(name("a"))));
        assert_eq!(parse("/v2/a/tags/list"), Some(Endpoint::Tags(name("a"))));
        for wrong in ["/v1/", "/v2/a", "/v2/a/blobs/x", "/v2/../manifests/1", "/v2/manifests/1"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn query_parameters_are_decoded() {
        let query = Some("n=2&digest=sha256%3Aab&empty=");
        assert_eq!(query_parameter(query, "digest").as_deref(), Some("sha256:ab"));
        assert_eq!(query_parameter(query, "empty").as_deref(), Some(""));
        assert_eq!((query_parameter(query, "x"), query_parameter(None, "n")), (None, None));
    }
}
