//! Reads a configuration file, which is Bireme's own or that of kind.

use std::path::Path;

use anyhow::Context;

use super::{API_VERSION, ConfigFile, KIND, kind};

pub(super) fn read(path: &Path) -> anyhow::Result<ConfigFile> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let is_empty = api_wire::yaml::read_documents(&text).is_ok_and(|documents| documents.is_empty());
    anyhow::ensure!(!is_empty, "{} is empty: it needs apiVersion: {API_VERSION} and kind: {KIND}", path.display());
    if let Ok(document) = api_wire::yaml::read_document(&text)
        && api::json::text(&document.value, "/apiVersion").starts_with(kind::GROUP)
    {
        let (config, nodes) = kind::translate(&document.value).with_context(|| path.display().to_string())?;
        let text = format!("{config:#}");
        return Ok(ConfigFile { text, nodes: Some(nodes), ..api_wire::yaml::decode_config(config)? });
    }

    let file: ConfigFile = api_wire::yaml::read_config(&text).with_context(|| {
        let hint = cli::manifest::no_break_space_hint(&text).map(|hint| format!(" ({hint})")).unwrap_or_default();
        format!("{} is not a valid configuration{hint}", path.display())
    })?;
    anyhow::ensure!(
        file.api_version == API_VERSION && file.kind == KIND,
        "{} is {} {}: expected apiVersion {API_VERSION} and kind {KIND}",
        path.display(),
        file.api_version,
        file.kind,
    );
    Ok(ConfigFile { text: String::from_utf8_lossy(&text).into_owned(), ..file })
}
