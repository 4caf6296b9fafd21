//! Warnings about files of a volume that replace each other, or whose path is a directory for another file.

use std::fmt;

use api::field::Field;

/// A file of a volume, and the source that it comes from if there are several.
#[derive(Clone, Debug)]
struct File<'a> {
    path: &'a str,
    source: Option<String>,
}

impl fmt::Display for File<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            None => write!(f, "{:?}", self.path),
            Some(source) => write!(f, "{:?} ({source})", self.path),
        }
    }
}

/// Warnings about the files of all volumes.
pub(super) fn warnings(volumes: &Field<'_>) -> Vec<String> {
    volumes.items().flat_map(|volume| volume_warnings(&volume)).collect()
}

fn volume_warnings(volume: &Field<'_>) -> Vec<String> {
    let name = volume.at("name").text();
    let mut warnings = Vec::new();
    for (source, name_field, title) in [("configMap", "name", "ConfigMap"), ("secret", "secretName", "Secret")] {
        let Some(source) = volume.get(source) else { continue };
        let description = format!("{title} {:?}", source.at(name_field).text());
        warnings.extend(overlaps(&mut Vec::new(), files(&source, None), name, &description));
    }
    warnings.extend(overlaps(&mut Vec::new(), files(&volume.at("downwardAPI"), None), name, "DownwardAPI"));
    let mut earlier = Vec::new();
    for source in volume.at("projected").at("sources").items() {
        if source.is_empty() {
            warnings.push(format!("volume {name:?} (Projected) has no sources provided"));
        }
        warnings.extend(overlaps(&mut earlier, projected_files(&source), name, "Projected"));
    }
    warnings
}

/// Files with their own path. Those of a source without `items` are named by its keys, which are not known here.
fn files<'a>(source: &Field<'a>, description: Option<&str>) -> Vec<File<'a>> {
    let paths = source.at("items").items().map(|item| item.at("path").text());
    paths.map(|path| File { path, source: description.map(str::to_owned) }).collect()
}

fn projected_files<'a>(source: &Field<'a>) -> Vec<File<'a>> {
    let mut all = Vec::new();
    for (field, title) in [("configMap", "ConfigMap"), ("secret", "Secret")] {
        let Some(source) = source.get(field) else { continue };
        all.extend(files(&source, Some(&format!("{title} {:?}", source.at("name").text()))));
    }
    all.extend(files(&source.at("downwardAPI"), Some("DownwardAPI")));
    let mut add = |path: Field<'a>, source: &dyn fmt::Display| {
        all.extend((!path.is_empty()).then(|| File { path: path.text(), source: Some(source.to_string()) }));
    };
    add(source.at("serviceAccountToken").at("path"), &"ServiceAccountToken");
    if let Some(bundle) = source.get("clusterTrustBundle") {
        let name = bundle.get("name").unwrap_or_else(|| bundle.at("signerName"));
        add(bundle.at("path"), &format_args!("ClusterTrustBundle {:?}", name.text()));
    }
    if let Some(certificate) = source.get("podCertificate") {
        add(certificate.at("certificateChainPath"), &"PodCertificate chain");
        add(certificate.at("keyPath"), &"PodCertificate key");
        add(certificate.at("credentialBundlePath"), &"PodCertificate credential bundle");
    }
    all
}

/// Warnings about files whose path is that of an earlier file, above it or below it. The files are added to the earlier ones.
fn overlaps<'a>(earlier: &mut Vec<File<'a>>, files: Vec<File<'a>>, volume: &str, description: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for file in files {
        let file = File { path: file.path.trim_end_matches('/'), ..file };
        if file.path.is_empty() {
            continue;
        }
        let others = earlier.iter().filter(|other| contains(other.path, file.path) || contains(file.path, other.path));
        warnings.extend(
            others.map(|other| format!("volume {volume:?} ({description}): overlapping paths: {file} with {other}")),
        );
        earlier.push(file);
    }
    warnings
}

/// Whether the second path is the first one or below it.
fn contains(directory: &str, path: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
