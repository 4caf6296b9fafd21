//! Uploads of an object in parts.

use std::sync::Arc;

use http::header;
use rusty_s3::actions::CreateMultipartUpload;

use super::bucket::Action;
use super::client::{Client, RESPONSE_MAX, header_text};
use super::error::RequestError;
use super::upload::Upload;
use super::xml::{element, in_amazon_namespace};

/// An upload in parts. If it is dropped before it is complete, it is aborted, because the server keeps its parts otherwise.
#[derive(Debug)]
pub struct MultipartUpload {
    client: Arc<Client>,
    key: String,
    id: String,
    /// The `ETag` of each part.
    tags: Vec<String>,
    is_complete: bool,
}

impl MultipartUpload {
    /// Maximum number of parts that S3 accepts.
    pub const MAX_PARTS: u16 = 10_000;

    /// Begins an upload. An existing object stays until it is complete.
    pub async fn begin(client: Arc<Client>, key: &str) -> Result<Self, RequestError> {
        let text = client.text(key, &Action::CreateUpload).await?;
        let created =
            CreateMultipartUpload::parse_response(&in_amazon_namespace("InitiateMultipartUploadResult", &text));
        let id = created.map_err(RequestError::invalid_response)?.upload_id().to_owned();
        Ok(Self { client, key: key.to_owned(), id, tags: Vec::new(), is_complete: false })
    }

    /// Uploads the next part.
    pub async fn append(&mut self, part: &Upload) -> Result<(), RequestError> {
        // The server refuses a number that is too large.
        let number = u16::try_from(self.tags.len() + 1).unwrap_or(u16::MAX);
        let action = Action::UploadPart { id: &self.id, number, part };
        let response = self.client.send(&self.key, &action, RESPONSE_MAX).await?;

        let tag = header_text(response.headers(), &header::ETAG);
        self.tags.push(tag.ok_or_else(|| RequestError::invalid_response("a part has no ETag"))?.to_owned());
        Ok(())
    }

    /// Joins the parts to the object.
    pub async fn complete(mut self) -> Result<(), RequestError> {
        let text = self.client.text(&self.key, &Action::CompleteUpload { id: &self.id, tags: &self.tags }).await?;
        // The server sends its status before it knows the outcome.
        if !text.contains("<CompleteMultipartUploadResult") {
            return Err(RequestError::invalid_response(element("Code", &text).unwrap_or("the response has no result")));
        }
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for MultipartUpload {
    fn drop(&mut self) {
        let (false, Ok(runtime)) = (self.is_complete, tokio::runtime::Handle::try_current()) else { return };
        let (client, key, id) = (Arc::clone(&self.client), std::mem::take(&mut self.key), std::mem::take(&mut self.id));
        runtime.spawn(async move { client.text(&key, &Action::AbortUpload { id: &id }).await });
    }
}
