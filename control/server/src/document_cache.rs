//! Documents about the served kinds, which are kept until the kinds change.

use std::collections::HashMap;
use std::sync::Arc;

use api::kind::Kind;
use api::status::Status;
use parking_lot::Mutex;

use crate::cached_document::CachedDocument;

/// Documents by name, such as `openapi/v2`, with the kinds that they describe.
#[derive(Debug, Default)]
pub(crate) struct DocumentCache(Mutex<HashMap<String, DescribedKinds>>);

/// Kinds, and the document about them.
type DescribedKinds = (Vec<Arc<Kind>>, Arc<CachedDocument>);

impl DocumentCache {
    /// Returns the document of that name about these kinds, and builds it if there is none yet.
    ///
    /// # Errors
    /// Those of `build`.
    pub(crate) fn get(
        &self,
        name: &str,
        kinds: &[Arc<Kind>],
        build: impl FnOnce() -> Result<Vec<u8>, Status>,
    ) -> Result<Arc<CachedDocument>, Status> {
        let is_current = |known: &[Arc<Kind>]| {
            known.len() == kinds.len() && known.iter().zip(kinds).all(|(known, kind)| Arc::ptr_eq(known, kind))
        };
        if let Some((known, document)) = self.0.lock().get(name)
            && is_current(known)
        {
            return Ok(Arc::clone(document));
        }
        // Built without the lock: two requests may do the same work, but none waits for another document.
        let document = Arc::new(CachedDocument::of(&build()?)?);
        let entry = (kinds.to_vec(), Arc::clone(&document));
        self.0.lock().insert(name.to_owned(), entry);
        Ok(document)
    }

    /// Forgets documents whose name is not retained.
    pub(crate) fn retain(&self, is_retained: impl Fn(&str) -> bool) {
        self.0.lock().retain(|name, _| is_retained(name));
    }
}
