//! Lists, describes and removes images.

use std::collections::BTreeSet;

use api_client::Result;
use http::Method;
use indicatif::DecimalBytes;
use serde_json::Value;
use std_ext::CollectBTree;

use super::{Nodes, print_line};
use crate::arguments::{InspectImage, Ls, OutputFormat, Rm};
use crate::get::{self, percent_encode};
use crate::output;

/// Digits of a shortened digest, which are enough to distinguish images.
const SHORT: usize = 12;

pub(super) async fn ls(nodes: &Nodes<'_>, options: &Ls) -> Result<()> {
    let mut images = Vec::new();
    for node in &nodes.0 {
        let node_images = node.json(Method::GET, "/images").await?;
        for mut image in node_images.as_array().cloned().unwrap_or_default() {
            let filter = options.filter.as_deref().unwrap_or_default();
            if text(&image, "/reference").contains(filter) {
                image["node"] = node.name.clone().into();
                images.push(image);
            }
        }
    }
    let short_digest = |image: &Value| {
        let digest = text(image, "/image/id").rsplit_once('@').map(|(_, digest)| digest.to_owned()).unwrap_or_default();
        if options.no_trunc { digest } else { digest.trim_start_matches("sha256:").chars().take(SHORT).collect() }
    };
    if options.quiet {
        let digests: BTreeSet<String> = images.iter().map(short_digest).collect_btree();
        return digests.iter().try_for_each(|digest| print_line(digest));
    }
    match options.output {
        Some(OutputFormat::Yaml | OutputFormat::Json) => {
            return print(images, options.output == Some(OutputFormat::Yaml));
        }
        Some(OutputFormat::Name) => return images.iter().try_for_each(|image| print_line(text(image, "/reference"))),
        Some(OutputFormat::Wide) | None => {}
    }
    let wide = options.output == Some(OutputFormat::Wide);
    let mut titles = vec!["IMAGE", "TAG", "KIND", "DIGEST", "SIZE"];
    titles.extend(nodes.are_several().then_some("NODE"));
    titles.extend(wide.then_some(["USER", "IMPORTS"]).into_iter().flatten());
    let mut rows = vec![titles.into_iter().map(str::to_owned).collect::<Vec<_>>()];
    for image in &images {
        let (name, tag) = split_reference(text(image, "/reference"));
        let size = DecimalBytes(image.pointer("/image/size").and_then(Value::as_u64).unwrap_or_default());
        let mut row = vec![name.to_owned(), tag.to_owned(), text(image, "/image/kind").to_owned(), short_digest(image)];
        row.push(size.to_string());
        row.extend(nodes.are_several().then(|| text(image, "/node").to_owned()));
        if wide {
            let user = text(image, "/image/user");
            row.push(if user.is_empty() { "root" } else { user }.to_owned());
            row.push(strings(image.pointer("/image/imports")).join(","));
        }
        rows.push(row);
    }
    output::table(&rows).iter().try_for_each(|line| print_line(line))
}

/// Returns the repository and tag of a reference for a table.
fn split_reference(reference: &str) -> (&str, &str) {
    let (name, digest) = reference.split_once('@').map_or((reference, None), |(name, digest)| (name, Some(digest)));
    match name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        Some((name, tag)) => (name, tag),
        None => (name, if digest.is_some() { "<none>" } else { "latest" }),
    }
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn strings(list: Option<&Value>) -> Vec<&str> {
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

pub(super) async fn inspect(nodes: &Nodes<'_>, options: &InspectImage) -> Result<()> {
    let query = format!("/images/details?name={}", percent_encode(&options.image));
    let image = nodes.on_first_holder(&options.image, async |node| node.json(Method::GET, &query).await).await?;
    match options.output {
        Some(OutputFormat::Yaml | OutputFormat::Json) => print(vec![image], options.output == Some(OutputFormat::Yaml)),
        Some(OutputFormat::Name) => strings(image.get("references")).into_iter().try_for_each(print_line),
        Some(OutputFormat::Wide) | None => described(&image).iter().try_for_each(|line| print_line(line)),
    }
}

/// Describes an image in a few lines.
fn described(image: &Value) -> Vec<String> {
    let size = |value: Option<&Value>| DecimalBytes(value.and_then(Value::as_u64).unwrap_or_default()).to_string();
    let row = |title: &str, value: &str| vec![title.to_owned(), value.to_owned()];
    let mut rows = vec![
        row("id:", text(image, "/image/id")),
        row("references:", &strings(image.get("references")).join(", ")),
        row("kind:", text(image, "/image/kind")),
        row("platform:", text(image, "/platform")),
        row("size:", &size(image.pointer("/image/size"))),
    ];
    let process = image.pointer("/config/config");
    for (title, name) in [("entrypoint:", "Entrypoint"), ("command:", "Cmd"), ("environment:", "Env")] {
        let values = strings(process.and_then(|process| process.get(name)));
        if !values.is_empty() {
            rows.push(row(title, &values.join(" ")));
        }
    }
    for (title, name) in [("user:", "User"), ("directory:", "WorkingDir")] {
        let values = process.and_then(|process| process.get(name)).and_then(Value::as_str).unwrap_or_default();
        if !values.is_empty() {
            rows.push(row(title, values));
        }
    }
    for (title, name) in [("imports:", "imports"), ("exports:", "exports")] {
        let names = strings(image["image"].get(name));
        rows.extend(names.iter().enumerate().map(|(index, name)| row(if index == 0 { title } else { "" }, name)));
    }
    let layers = image.get("layers").and_then(Value::as_array).into_iter().flatten().enumerate();
    rows.extend(layers.map(|(index, layer)| {
        let layer_text = format!("{} {}", text(layer, "/digest"), size(layer.get("size")));
        row(if index == 0 { "layers:" } else { "" }, &layer_text)
    }));
    output::table(&rows)
}

pub(super) async fn rm(nodes: &Nodes<'_>, options: &Rm) -> Result<()> {
    for image in &options.images {
        let query = format!("/images?name={}&force={}", percent_encode(image), options.force);
        nodes
            .on_each_holder(image, async |node| {
                let removed = node.json(Method::DELETE, &query).await?;
                for name in strings(removed.get("untagged")) {
                    print_line(&format!("untagged: {name}"))?;
                }
                strings(removed.get("deleted")).into_iter().try_for_each(|id| print_line(&format!("deleted: {id}")))
            })
            .await?;
    }
    Ok(())
}

/// Prints one image, or a list of any other number, as YAML or JSON.
fn print(images: Vec<Value>, yaml: bool) -> Result<()> {
    match <[Value; 1]>::try_from(images) {
        Ok([image]) => get::print(&image, yaml),
        Err(images) => get::print(&serde_json::json!({"apiVersion": "v1", "kind": "List", "items": images}), yaml),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_port_of_a_registry_is_not_a_tag() {
        assert_eq!(split_reference("localhost:5000/app:v1"), ("localhost:5000/app", "v1"));
        assert_eq!(split_reference("localhost:5000/app@sha256:00"), ("localhost:5000/app", "<none>"));
        assert_eq!(split_reference("a/b:1@sha256:00"), ("a/b", "1"));
    }

    #[test]
    fn a_description_leaves_out_empty_fields() {
        let found = json!({
            "image": {"id": "a/b@sha256:00", "kind": "linux", "size": 1500, "imports": [], "exports": []},
            "references": ["a/b:1"], "platform": "linux/amd64",
            "config": {"config": {"Cmd": ["/bin/sh", "-c"], "User": ""}},
            "layers": [{"digest": "sha256:11", "size": 1000}],
        });
        let lines = described(&found);
        assert!(lines.contains(&"command:      /bin/sh -c".to_owned()), "{lines:#?}");
        assert!(lines.contains(&"size:         1.50 kB".to_owned()), "{lines:#?}");
        assert!(!lines.iter().any(|line| line.starts_with("user:")), "{lines:#?}");
    }
}
