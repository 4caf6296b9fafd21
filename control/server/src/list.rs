//! The verb `list`: stored objects of one revision are sent as bytes, with the revision spliced in.

use std::sync::Arc;

use api::meta::{Revision, Timestamp};
use api::record::Record;
use api::status::Status;
use api::view::View;
use api_wire::continue_token::ContinueToken;
use http::HeaderMap;
use serde_json::json;

use crate::conversion;
use crate::core::{Core, write_item};
use crate::negotiate::Representation;
use crate::query::Query;
use crate::response::{self, Reply};
use crate::revision::{self, VersionConstraint};
use crate::selection::Selection;
use crate::table::{self, IncludeObject, TableOptions};

/// Size of a chunk of the response, in bytes.
const CHUNK_SIZE: usize = 64 << 10;

/// A page of a list.
#[derive(Debug)]
pub(crate) struct Page {
    /// Revision of the view.
    pub(crate) revision: Revision,
    /// The objects.
    pub(crate) records: Vec<Arc<Record>>,
    next: Option<String>,
    remaining: Option<usize>,
}

/// Reads the page that the query selects, converted by the webhook of its kind if there is one.
pub(crate) async fn read(core: &Core, selection: &Selection, query: &Query) -> Result<Page, Status> {
    let constraint = revision::list_constraint(query)?;
    let limit = revision::page_limit(query)?.unwrap_or(usize::MAX);
    // Only watches have a timeout of their own, but Kubernetes checks it in every list.
    query.number("timeoutSeconds")?;
    let Some(token) = query.get("continue") else {
        let view = core.view_for_list(&selection.resource, constraint).await?;
        return converted_page(core, &view, selection, "", limit).await;
    };
    let token = ContinueToken::decode(token)?;
    if token.revision.is_some() && query.get("resourceVersion").is_some_and(|revision| revision != "0") {
        return Err(Status::bad_request("specifying resource version is not allowed when using continue"));
    }
    if token.is_expired(core.store.view().revision(), core.seam.now()) {
        return Err(token.expired());
    }

    let view = match token.revision {
        None => core.view_for(VersionConstraint::Newest).await?,
        Some(revision) => core.store.view_at(&selection.resource, revision).await.ok_or_else(|| token.expired())?,
    };
    let start = format!("{}{}", selection.prefix(), token.start);
    converted_page(core, &view, selection, &start, limit).await
}

/// Returns the selected objects of a built-in kind on one page.
pub(crate) fn read_all(view: &View, selection: &Selection) -> Page {
    page(view, selection, selection.candidates(view, ""), usize::MAX, None)
}

async fn converted_page(
    core: &Core,
    view: &View,
    selection: &Selection,
    start: &str,
    limit: usize,
) -> Result<Page, Status> {
    let mut candidates = selection.candidates(view, start);
    if !selection.filters_after_conversion() {
        let mut page = page(view, selection, candidates, limit, Some(core.seam.now()));
        page.records = core.convert_records(&selection.kind, page.records).await?;
        return Ok(page);
    }

    // One object beyond the limit shows that there is another page.
    let mut selected = Vec::new();
    while selected.len() <= limit {
        let batch: Vec<Arc<Record>> = candidates.by_ref().take(conversion::BATCH).cloned().collect();
        if batch.is_empty() {
            break;
        }
        let converted = core.convert_records(&selection.kind, batch).await?;
        selected.extend(converted.into_iter().filter(|record| selection.matches(record)));
    }
    Ok(page(view, selection, selected.iter(), limit, Some(core.seam.now())))
}

fn page<'a>(
    view: &View,
    selection: &Selection,
    mut selected: impl Iterator<Item = &'a Arc<Record>>,
    limit: usize,
    now: Option<Timestamp>,
) -> Page {
    let records: Vec<Arc<Record>> = selected.by_ref().take(limit).cloned().collect();
    let mut page = Page { revision: view.revision(), records, next: None, remaining: None };
    if selected.next().is_some()
        && let Some(last) = page.records.last()
    {
        let next_start = format!("{}\0", last.key.as_str().strip_prefix(&selection.prefix()).unwrap_or_default());
        let issued = now.map_or(0, Timestamp::as_second);
        page.next = Some(ContinueToken { revision: Some(page.revision), start: next_start, issued }.encode());
        page.remaining = selection.selects_all().then(|| 1 + selected.count());
    }
    page
}

impl Page {
    /// `metadata` of the list.
    pub(crate) fn metadata(&self) -> serde_json::Value {
        let mut meta = json!({});
        if self.revision > Revision::ZERO {
            meta["resourceVersion"] = self.revision.to_string().into();
        }
        if let Some(next) = &self.next {
            meta["continue"] = next.as_str().into();
        }
        if let Some(remaining) = self.remaining {
            meta["remainingItemCount"] = remaining.into();
        }
        meta
    }
}

/// Appends one item of a list.
type ItemWriter = Box<dyn Fn(&Record, &mut Vec<u8>) -> Result<(), Status> + Send>;

/// Builds the response in the requested representation.
pub(crate) fn respond(
    page: Page,
    selection: &Selection,
    representation: Representation,
    include: IncludeObject,
    headers: &HeaderMap,
    now: Timestamp,
) -> Reply {
    let kind = Arc::clone(&selection.kind);
    let list_head = |name: &str, version: &str| {
        format!("{{\"kind\":\"{name}\",\"apiVersion\":\"{version}\",\"metadata\":{},\"items\":[", page.metadata())
    };
    let (head, item_writer): (String, ItemWriter) = match representation {
        Representation::Object => {
            let head = list_head(&format!("{}List", kind.kind), &kind.api_version());
            (head, Box::new(move |record, out| write_item(&kind, record, out)))
        }
        Representation::Partial(version) => {
            let head = list_head("PartialObjectMetadataList", version.api_version());
            (head, Box::new(move |record, out| table::write_partial(&kind, record, record.revision, version, out)))
        }
        Representation::Table(version) => {
            let head = table::list_head(&page.metadata(), &kind, version);
            let options = TableOptions { version, include };
            (head, Box::new(move |record, out| table::write_row(record, &kind, options, now, out)))
        }
    };
    response::stream(chunks(head, page.records, item_writer), headers)
}

/// The text of a list in chunks, which are built on demand.
fn chunks(
    head: String,
    records: Vec<Arc<Record>>,
    write_item: ItemWriter,
) -> impl Iterator<Item = std::io::Result<Vec<u8>>> + Send {
    let mut records = records.into_iter();
    let mut head = Some(head);
    let mut done = false;
    std::iter::from_fn(move || {
        if done {
            return None;
        }
        let mut chunk = Vec::with_capacity(CHUNK_SIZE + CHUNK_SIZE / 8);
        let mut is_first = false;
        if let Some(head) = head.take() {
            chunk.extend_from_slice(head.as_bytes());
            is_first = true;
        }
        while chunk.len() < CHUNK_SIZE {
            let Some(record) = records.next() else {
                chunk.extend_from_slice(b"]}\n");
                done = true;
                break;
            };
            if !is_first {
                chunk.push(b',');
            }
            is_first = false;
            if let Err(status) = write_item(&record, &mut chunk) {
                done = true;
                return Some(Err(std::io::Error::other(status.message)));
            }
        }
        Some(Ok(chunk))
    })
}
