//! Turns the server's tables into rows of text.

use api::json::{entries, integer, items, text};
use serde_json::Value;

use super::template::plain;
use crate::arguments::{Get, GetFormat};
use crate::resource::Resource;

/// The columns that are shown for a resource.
pub(super) struct Layout<'a> {
    get: &'a Get,
    resource: &'a Resource,
    /// Whether names include the resource, because several are listed.
    has_long_names: bool,
    /// Indexes and titles of the server's columns.
    columns: Vec<(usize, String)>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(get: &'a Get, resource: &'a Resource, has_long_names: bool, table: &Value) -> Self {
        let is_wide = get.output == Some(GetFormat::Wide);
        let columns = items(table, "/columnDefinitions").iter().enumerate();
        let columns = columns.filter(|(_, column)| is_wide || integer(column, "/priority") == 0);
        let columns = columns.map(|(index, column)| (index, text(column, "/name").to_uppercase())).collect();
        Self { get, resource, has_long_names, columns }
    }

    fn has_namespace(&self) -> bool {
        self.get.selection.all_namespaces && self.resource.namespaced
    }

    pub(super) fn titles(&self) -> Vec<String> {
        let label_title = |label: &String| label.rsplit('/').next().unwrap_or_default().to_uppercase();
        let mut titles = Vec::from_iter(self.has_namespace().then(|| "NAMESPACE".to_owned()));
        titles.extend(self.columns.iter().map(|(_, title)| title.clone()));
        titles.extend(self.get.label_columns.iter().map(label_title));
        titles.extend(self.get.show_labels.then(|| "LABELS".to_owned()));
        titles
    }

    pub(super) fn cells(&self, row: &Value) -> Vec<String> {
        let metadata = &row["object"]["metadata"];
        let cell = |(index, title): &(usize, String)| match &row["cells"][*index] {
            Value::String(name) if self.has_long_names && title == "NAME" => self.resource.display(name),
            Value::Null => String::new(),
            value => plain(value),
        };
        let label = |key: &String| metadata["labels"][key].as_str().unwrap_or_default().to_owned();

        let mut cells = Vec::from_iter(self.has_namespace().then(|| text(metadata, "/namespace").to_owned()));
        cells.extend(self.columns.iter().map(cell));
        cells.extend(self.get.label_columns.iter().map(label));
        cells.extend(self.get.show_labels.then(|| all_labels(metadata)));
        cells
    }
}

fn all_labels(metadata: &Value) -> String {
    let labels: Vec<String> =
        entries(metadata, "/labels").map(|(key, value)| format!("{key}={}", plain(value))).collect();
    if labels.is_empty() { "<none>".to_owned() } else { labels.join(",") }
}
