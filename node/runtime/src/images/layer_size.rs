//! The size of an unpacked layer, as an extended attribute of its directory. It shows whether files were lost or cut short
//! since the layer was unpacked. Containers do not see it, because the root of an overlay is that of its writable layer.

use std::io;
use std::path::Path;

/// Returns the name of the attribute, which ends in the version of its format.
fn attribute() -> &'static str {
    if registry_client::overlay::is_in_user_namespace() { "user.bireme.size.v1" } else { "trusted.bireme.size.v1" }
}

/// Returns the number of entries and the bytes of regular files, as text.
fn measure(layer: &Path) -> io::Result<String> {
    let (mut entries, mut bytes) = (0_u64, 0_u64);
    let mut pending = vec![layer.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let file_type = entry.file_type()?;
            entries += 1;
            if file_type.is_dir() {
                pending.push(entry.path());
            } else if file_type.is_file() {
                bytes = bytes.saturating_add(entry.metadata()?.len());
            }
        }
    }
    Ok(format!("{entries} {bytes}"))
}

/// Records the size of a new layer.
pub(super) fn record(layer: &Path) -> io::Result<()> {
    xattr::set(layer, attribute(), measure(layer)?.as_bytes())
}

/// Whether a layer no longer has its recorded size. Layers of releases before 0.1.2 have none.
pub(super) fn has_changed(layer: &Path) -> io::Result<bool> {
    match xattr::get(layer, attribute())? {
        Some(recorded) => Ok(recorded != measure(layer)?.as_bytes()),
        None => Ok(false),
    }
}
