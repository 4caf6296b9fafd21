//! The Container Device Interface: specification files that say what a container needs to use a device.

mod edits;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer};
use std_ext::CollectBTree;

pub(crate) use edits::Edits;

/// Directories of the specification files. The first one that defines a device wins.
pub(crate) const DIRECTORIES: [&str; 2] = ["/var/run/cdi", "/etc/cdi"];
/// Maximum size of a specification file.
const FILE_MAX: u64 = 16 << 20;

/// A CDI device that cannot be given to a container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CdiError {
    #[error(
        "unresolvable CDI device {name}: no file in {directories} defines it. Generate one with the vendor's tool, such \
         as `nvidia-ctk cdi generate`{unreadable}"
    )]
    Unknown { name: String, directories: String, unreadable: String },
    #[error("CDI device {name} is defined in both {} and {}: remove one", first.display(), second.display())]
    Conflict { name: String, first: PathBuf, second: PathBuf },
    #[error("cannot apply a CDI specification: {0} is not supported")]
    Unsupported(String),
}

/// A specification file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    /// `vendor/class`.
    kind: String,
    #[serde(deserialize_with = "or_empty")]
    devices: Vec<DeviceSpecification>,
    /// Edits that every device of the file needs.
    #[serde(default, deserialize_with = "or_empty")]
    container_edits: Edits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeviceSpecification {
    name: String,
    #[serde(default, deserialize_with = "or_empty")]
    container_edits: Edits,
}

/// Reads a list or a map whose key may have no value.
fn or_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn read_specification(path: &Path) -> io::Result<Specification> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }

    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    serde_json::from_slice(bytes).or_else(|_| api_wire::yaml::read_config(bytes)).map_err(io::Error::other)
}

/// Returns the edits for devices with these qualified names, in the order in which they apply.
pub(crate) fn resolve(directories: &[&Path], names: &[String]) -> Result<Vec<Edits>, CdiError> {
    let mut specifications = Vec::new();
    // A damaged file must not affect the devices of other files.
    let mut unreadable = Vec::new();
    for directory in directories {
        let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let is_specification = |file: &PathBuf| file.extension().is_some_and(|end| end == "json" || end == "yaml");
        for file in files.filter(is_specification).collect_btree::<BTreeSet<_>>() {
            match read_specification(&file) {
                Ok(specification) => specifications.push((file, specification)),
                Err(error) => unreadable.push(format!(". {} cannot be read: {error}", file.display())),
            }
        }
    }

    let (mut edits, mut used_files, mut seen) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for name in names.iter().filter(|name| seen.insert(*name)) {
        let mut definitions = specifications.iter().filter_map(|(file, specification)| {
            let short_name = name.strip_prefix(&specification.kind)?.strip_prefix('=')?;
            Some((file, specification, specification.devices.iter().find(|device| device.name == short_name)?))
        });
        let Some((file, specification, device)) = definitions.next() else {
            let directories = directories.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(" or ");
            return Err(CdiError::Unknown { name: name.clone(), directories, unreadable: unreadable.concat() });
        };
        if let Some((second, ..)) = definitions.next().filter(|(second, ..)| second.parent() == file.parent()) {
            return Err(CdiError::Conflict { name: name.clone(), first: file.clone(), second: second.clone() });
        }

        if used_files.insert(file) {
            edits.push(specification.container_edits.clone());
        }
        edits.push(device.container_edits.clone());
    }
    Ok(edits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_without_a_value_are_empty_and_unquoted_names_are_strings() {
        let directory = tempfile::tempdir().unwrap();
        let text = "---\ncdiVersion: 0.5.0\nkind: a.io/b\ncontainerEdits:\ndevices:\n- name: 1.10\n  containerEdits:\n    \
                    env: [on]\n    hooks:\n    mounts:\n    - hostPath: /a\n      type:\n      options:\n";
        fs::write(directory.path().join("a.yaml"), text).unwrap();
        let edits = resolve(&[directory.path()], &["a.io/b=1.10".to_owned()]).unwrap();
        assert_eq!(edits[1].env, ["on"]);
    }

    #[test]
    fn the_first_directory_wins_and_conflicts_and_damaged_files_are_named() {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let write = |directory: &Path, file: &str, device: &str| {
            let devices = format!("[{{name: {device}, containerEdits: {{env: [{file}]}}}}]");
            let text = format!("\u{feff}kind: a.io/b\r\ncontainerEdits: {{env: [all]}}\r\ndevices: {devices}");
            fs::write(directory.join(file), text).unwrap();
        };
        let resolved = |name: &str| match resolve(&[first.path(), second.path()], &[name.to_owned(), name.to_owned()]) {
            Ok(edits) => edits.into_iter().flat_map(|edits| edits.env).collect::<Vec<_>>().join(" "),
            Err(error) => error.to_string(),
        };

        write(second.path(), "static.yaml", "0");
        fs::write(first.path().join("damaged.json"), "{").unwrap();
        assert_eq!(resolved("a.io/b=0"), "all static.yaml");
        assert!(resolved("a.io/b=1").contains("damaged.json cannot be read"));

        write(first.path(), "generated.yaml", "0");
        assert_eq!(resolved("a.io/b=0"), "all generated.yaml");
        write(first.path(), "twice.yaml", "0");
        assert!(resolved("a.io/b=0").contains("is defined in both"));
    }
}
