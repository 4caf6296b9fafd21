//! Comparison of image references.

/// Returns the short form of a reference: `docker.io/library/alpine:latest` becomes `alpine`.
pub(crate) fn familiar(reference: &str) -> &str {
    let name =
        ["docker.io/", "index.docker.io/"].iter().find_map(|host| reference.strip_prefix(host)).unwrap_or(reference);
    let name = name.strip_prefix("library/").filter(|official| !official.contains('/')).unwrap_or(name);
    name.strip_suffix(":latest").unwrap_or(name)
}

/// Returns the short form of a reference without its tag and digest.
pub(crate) fn repository(reference: &str) -> &str {
    let name = familiar(reference.split_once('@').map_or(reference, |(name, _)| name));
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}
