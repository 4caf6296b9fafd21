//! Requests for the objects that `-A`, `-l` and `--field-selector` select.

use api_client::{CommandError, Result};

use crate::arguments::Selection;
use crate::get::percent_encode;
use crate::resource::Resource;

impl Selection {
    /// Whether a selector restricts the objects. An empty one, as from an unset shell variable, does not.
    pub(crate) fn has_selector(&self) -> bool {
        [&self.selector, &self.field_selector].into_iter().flatten().any(|selector| !selector.trim().is_empty())
    }

    /// Refuses a selection for an object that is given by name, where it would be ignored.
    pub(crate) fn check_unused(&self) -> Result<()> {
        if self.has_selector() {
            return Err(CommandError::Usage("name cannot be provided when a selector is specified".into()));
        }
        if self.all_namespaces {
            return Err(CommandError::Usage("a resource cannot be retrieved by name across all namespaces".into()));
        }
        Ok(())
    }

    /// Returns the URL that lists the selected objects. It always has a query.
    pub(crate) fn url(&self, resource: &Resource, namespace: &str) -> String {
        let path = resource.path((!self.all_namespaces).then_some(namespace), None);
        let encode = |selector: &Option<String>| percent_encode(selector.as_deref().unwrap_or_default());
        format!("{path}?labelSelector={}&fieldSelector={}", encode(&self.selector), encode(&self.field_selector))
    }
}
