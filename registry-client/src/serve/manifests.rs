//! Endpoints of manifests, tags and referrers.

use http::{HeaderName, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use oci_distribution::errors::OciErrorCode;
use serde_json::json;

use super::request_body::RequestBody;
use super::response::{ErrorResponse, ResponseBuilder};
use super::route::{ManifestReference, query_parameter};
use super::service::RegistryService;
use crate::digest::Digest;
use crate::image_index::image_index;
use crate::manifest::{DOCUMENT_LENGTH_MAX, media};
use crate::repositories::{Repository, RepositoryError};

/// Most entries on a page of a list, even if a client asks for more.
const PAGE_MAX: usize = 10_000;
/// Header that tells a client that the registry supports referrers.
const SUBJECT_HEADER: HeaderName = HeaderName::from_static("oci-subject");
/// Header with the filter that was applied to a list of referrers.
const FILTERS_HEADER: HeaderName = HeaderName::from_static("oci-filters-applied");

impl RegistryService {
    pub(super) async fn manifest(
        &self,
        request: Request<RequestBody>,
        repository: Repository,
        reference: ManifestReference,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        match *request.method() {
            Method::GET | Method::HEAD => {
                let document = self.with_store(move |store| match reference {
                    ManifestReference::Digest(digest) => store.manifest(&repository, &digest),
                    ManifestReference::Tag(tag) => match store.resolve_tag(&repository, &tag)? {
                        Some(digest) => store.manifest(&repository, &digest),
                        None => Err(RepositoryError::ManifestUnknown { repository, named: tag.to_string() }),
                    },
                });
                let document = document.await?;
                Ok(ResponseBuilder::bytes(StatusCode::OK, &document.media_type, document.bytes)
                    .digest(&document.digest))
            }
            Method::PUT => self.put_manifest(request, repository, reference).await,
            Method::DELETE => {
                self.with_store(move |store| match reference {
                    ManifestReference::Digest(digest) => store.delete_manifest(&repository, &digest),
                    ManifestReference::Tag(tag) => store.untag(&repository, &tag),
                })
                .await?;
                Ok(ResponseBuilder::new(StatusCode::ACCEPTED))
            }
            _ => Err(ErrorResponse::no_method()),
        }
    }

    async fn put_manifest(
        &self,
        request: Request<RequestBody>,
        repository: Repository,
        reference: ManifestReference,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        let media_type = request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        // Parameters such as a character set mean nothing for a manifest.
        let media_type = media_type.and_then(|value| value.split(';').next()).map(|value| value.trim().to_owned());
        if request.body().size_hint().lower() > DOCUMENT_LENGTH_MAX as u64 {
            return Err(ErrorResponse::too_long());
        }
        let bytes = Limited::new(request.into_body(), DOCUMENT_LENGTH_MAX).collect().await;
        let bytes = bytes.map_err(|error| {
            if error.is::<http_body_util::LengthLimitError>() {
                ErrorResponse::too_long()
            } else {
                ErrorResponse::invalid_upload(error.to_string())
            }
        })?;
        let bytes = bytes.to_bytes();
        let target = repository.clone();
        let name = reference.clone();
        let pushed = self.with_store(move |store| match &name {
            ManifestReference::Digest(expected) => match Digest::of(&bytes) {
                actual if actual == *expected => store.put_manifest(&target, None, media_type.as_deref(), &bytes),
                actual => Err(RepositoryError::Mismatch { wanted: expected.clone(), got: actual }),
            },
            ManifestReference::Tag(tag) => store.put_manifest(&target, Some(tag), media_type.as_deref(), &bytes),
        });
        let pushed = pushed.await?;
        let name = match &reference {
            ManifestReference::Tag(tag) => tag.as_str(),
            ManifestReference::Digest(digest) => digest.as_str(),
        };
        let location = format!("/v2/{repository}/manifests/{name}");
        let response =
            ResponseBuilder::new(StatusCode::CREATED).header(header::LOCATION, &location).digest(&pushed.digest);
        Ok(match pushed.subject {
            Some(subject) => response.header(SUBJECT_HEADER, subject.as_str()),
            None => response,
        })
    }

    pub(super) async fn tags(
        &self,
        query: Option<&str>,
        repository: Repository,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        let name = repository.clone();
        let tags = self.with_store(move |store| Ok(store.has_manifests(&name).then_some(store.tags(&name)?))).await?;
        let tags = tags.ok_or_else(|| {
            ErrorResponse::new(
                StatusCode::NOT_FOUND,
                OciErrorCode::NameUnknown,
                format!("there is no repository {repository}"),
            )
        })?;
        let page = Page::select(tags.iter().map(|tag| tag.as_str()).collect(), query)?;
        let response =
            ResponseBuilder::json("application/json", &json!({"name": repository.as_str(), "tags": page.names}));
        Ok(page.add_link(response, &format!("/v2/{repository}/tags/list")))
    }

    pub(super) async fn catalog(&self, query: Option<&str>) -> Result<ResponseBuilder, ErrorResponse> {
        let repositories = self.with_store(|store| {
            let mut repositories = store.repositories()?;
            repositories.retain(|repository| store.has_manifests(repository));
            Ok(repositories)
        });
        let repositories = repositories.await?;
        let page = Page::select(repositories.iter().map(|repository| repository.as_str()).collect(), query)?;
        let response = ResponseBuilder::json("application/json", &json!({"repositories": page.names}));
        Ok(page.add_link(response, "/v2/_catalog"))
    }

    pub(super) async fn referrers(
        &self,
        query: Option<&str>,
        repository: Repository,
        subject: Digest,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        let artifact_type = query_parameter(query, "artifactType").filter(|artifact_type| !artifact_type.is_empty());
        let filtered = artifact_type.is_some();
        let referrers =
            self.with_store(move |store| store.referrers(&repository, &subject, artifact_type.as_deref())).await?;
        let index = json!(image_index(referrers));
        let response = ResponseBuilder::json(media::INDEX, &index);
        Ok(if filtered { response.header(FILTERS_HEADER, "artifactType") } else { response })
    }
}

/// Page of a list.
#[derive(Debug, PartialEq, Eq)]
struct Page<'a> {
    names: Vec<&'a str>,
    /// Page size for the link to the next page, if there is one.
    next: Option<usize>,
}

impl<'a> Page<'a> {
    /// Selects the names that the parameters `n` and `last` ask for. `names` must be sorted.
    fn select(names: Vec<&'a str>, query: Option<&str>) -> Result<Self, ErrorResponse> {
        let count = match query_parameter(query, "n").filter(|count| !count.is_empty()) {
            None => PAGE_MAX,
            Some(text) => text.parse::<usize>().map(|count| count.min(PAGE_MAX)).map_err(|_| {
                ErrorResponse::new(
                    StatusCode::BAD_REQUEST,
                    OciErrorCode::Other("PAGINATION_NUMBER_INVALID".into()),
                    format!("n: \"{text}\" is not a number"),
                )
            })?,
        };
        let last = query_parameter(query, "last").unwrap_or_default();
        let mut rest = names.into_iter().filter(|name| *name > last.as_str());
        let names: Vec<&str> = rest.by_ref().take(count).collect();
        let next = (count > 0 && rest.next().is_some()).then_some(count);
        Ok(Self { names, next })
    }

    fn add_link(&self, response: ResponseBuilder, path: &str) -> ResponseBuilder {
        match (self.next, self.names.last()) {
            (Some(count), Some(last)) => {
                // Tags and repositories need no escaping in a query; it may contain a slash.
                response.header(header::LINK, &format!("<{path}?n={count}&last={last}>; rel=\"next\""))
            }
            _ => response,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_page_continues_after_the_last_name() {
        let page = |query: &str| Page::select(vec!["a", "b", "c"], Some(query)).unwrap();
        assert_eq!(page("n=2"), Page { names: vec!["a", "b"], next: Some(2) });
        assert_eq!(page("n=2&last=b"), Page { names: vec!["c"], next: None });
        assert_eq!(page("n=3"), Page { names: vec!["a", "b", "c"], next: None });
        assert_eq!(page("n=0"), Page { names: vec![], next: None });
        assert_eq!(page("last=aa").names, ["b", "c"]);
        assert!(Page::select(vec![], Some("n=x")).is_err());
    }
}
