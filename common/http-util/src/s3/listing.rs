//! Listings of objects. A directory is any start of keys, and names exclude it.

use rusty_s3::actions::ListObjectsV2;

use super::bucket::{Action, ListQuery};
use super::client::Client;
use super::error::RequestError;
use super::xml::in_amazon_namespace;

/// Maximum number of pages of a listing, which only ends one that a faulty server continues forever. With the usual 1,000
/// objects on a page, that many packs of a backup repository would hold petabytes.
const PAGES_MAX: usize = 1_000_000;

/// Maximum number of consecutive pages without any name.
const EMPTY_PAGES_MAX: usize = 100;

/// One response of a listing.
struct Page {
    /// Names, each with the size of its object.
    objects: Vec<(String, u64)>,
    next_token: Option<String>,
}

impl Client {
    /// Returns all names in a directory that begin with `start`, each with the size of its object.
    pub async fn list_all(&self, directory: &str, start: &str) -> Result<Vec<(String, u64)>, RequestError> {
        let (mut objects, mut query) = (Vec::new(), ListQuery { start, ..ListQuery::default() });
        for _ in 0..PAGES_MAX {
            let page = self.page(directory, &query).await?;
            objects.extend(page.objects);

            if page.next_token.is_none() {
                return Ok(objects);
            }
            if page.next_token == query.token {
                return Err(RequestError::invalid_response("the server repeats a page"));
            }
            query.token = page.next_token;
        }
        Err(RequestError::invalid_response(format!("it has more than {PAGES_MAX} pages")))
    }

    /// Returns up to `count` names in a directory that follow `after`. The result is empty only if there are no more.
    pub async fn list_after(
        &self,
        directory: &str,
        after: Option<&str>,
        count: usize,
    ) -> Result<Vec<String>, RequestError> {
        let mut query = ListQuery { after, max_keys: Some(count), ..ListQuery::default() };
        for _ in 0..EMPTY_PAGES_MAX {
            let page = self.page(directory, &query).await?;
            // Other clients create an object without a name to represent a directory.
            let names: Vec<_> =
                page.objects.into_iter().map(|(name, _)| name).filter(|name| !name.is_empty()).collect();
            if !names.is_empty() || page.next_token.is_none() {
                return Ok(names);
            }
            query.token = page.next_token;
        }
        Err(RequestError::invalid_response(format!("the server returned {EMPTY_PAGES_MAX} empty pages")))
    }

    async fn page(&self, directory: &str, query: &ListQuery<'_>) -> Result<Page, RequestError> {
        parse_page(directory, &self.text(directory, &Action::List(query)).await?)
    }
}

fn parse_page(directory: &str, xml: &str) -> Result<Page, RequestError> {
    let page = ListObjectsV2::parse_response(&in_amazon_namespace("ListBucketResult", xml));
    let page = page.map_err(RequestError::invalid_response)?;
    let objects = page.contents.iter();
    let objects =
        objects.filter_map(|it| Some((it.key.strip_prefix(directory)?.to_owned(), it.size.unwrap_or_default())));
    Ok(Page { objects: objects.collect(), next_token: page.next_continuation_token })
}
