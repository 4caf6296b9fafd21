//! Lexical operations on paths with slashes.

/// Returns the shortest equivalent path, like Go's `path.Clean`. An absolute path cannot leave the root.
pub fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut components = Vec::new();
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." if components.last().is_some_and(|last| *last != "..") => components.truncate(components.len() - 1),
            ".." if is_absolute => {}
            _ => components.push(component),
        }
    }

    match components.join("/") {
        joined if is_absolute => format!("/{joined}"),
        joined if joined.is_empty() => ".".to_owned(),
        joined => joined,
    }
}

/// Returns the absolute, clean form of a path that may be relative to a directory.
pub(crate) fn resolve(directory: &str, path: &str) -> String {
    let directory = if path.starts_with('/') { "" } else { directory };
    clean(&format!("/{directory}/{path}"))
}

/// Returns the last component of a path, unless the path denotes the root.
pub(crate) fn file_name(path: &str) -> Option<String> {
    resolve("/", path).rsplit('/').next().filter(|name| !name.is_empty()).map(str::to_owned)
}
