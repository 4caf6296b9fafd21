//! Writes the static files of an artifact to a directory.
//!
//! Only the locked application names paths. Entries of a bundle are found by their digests, so that neither their names
//! nor their types matter.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use sha2::{Digest, Sha256};

use crate::locked::LockedFile;
use crate::{Error, LockedApp, Result};

/// Maximum number of files and directories of an application.
const MAX_ENTRIES: usize = 100_000;

/// Maximum number of bytes that are written for an application.
const MAX_BYTES: u64 = 4 << 30;

/// Name of the file for the current entry of a bundle. No component has this ID.
const SCRATCH: &str = ".entry";

/// The encoding of inline files, which Spin writes without padding.
pub(crate) const INLINE: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_encode_padding(false).with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The verified layers of an artifact that contain files.
#[derive(Clone, Debug, Default)]
pub struct FileSources {
    /// Layers of one file each, by digest.
    pub layers: BTreeMap<String, PathBuf>,
    /// Bundles.
    pub bundles: Vec<PathBuf>,
}

/// Writes the files of each component to `root/ID`, readable for all users. `root` is an empty directory.
///
/// # Errors
/// A path leads out of its directory, a file is not in the artifact, a limit is exceeded, or writing fails.
pub fn write_files(app: &LockedApp, sources: &FileSources, root: &Path) -> Result<()> {
    let mut writer = FileWriter { root, entries: 0, bytes: 0 };
    set_mode(root, 0o755).map_err(Error::io(format!("prepare {}", root.display())))?;

    let mut in_bundles: BTreeMap<&str, Vec<PathBuf>> = BTreeMap::new();
    for component in &app.components {
        for file in &component.files {
            let path = relative_path(&component.id, file)?;
            let digest = file.digest.as_deref().unwrap_or_default();
            match (&file.inline, sources.layers.get(digest)) {
                (Some(inline), _) => {
                    let invalid = |_| Error::Invalid(format!("the content of {} is not Base64", path.display()));
                    writer.write(&path, INLINE.decode(inline).map_err(invalid)?.as_slice())?;
                }
                (None, Some(layer)) => writer.copy(layer, &path)?,
                (None, None) => in_bundles.entry(digest).or_default().push(path),
            }
        }
    }

    for bundle in &sources.bundles {
        writer.extract(bundle, &mut in_bundles)?;
    }
    match in_bundles.values().flatten().next() {
        Some(path) => Err(Error::Invalid(format!("the artifact lacks the file {}: push it again", path.display()))),
        None => Ok(()),
    }
}

/// Returns the path of a file below the root.
fn relative_path(component: &str, file: &LockedFile) -> Result<PathBuf> {
    let is_below =
        |path: &str| !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
    if is_below(component) && is_below(&file.path) {
        Ok(Path::new(component).join(&file.path))
    } else {
        Err(Error::Invalid(format!("the file {:?} is outside the directory of component {component:?}", file.path)))
    }
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Creates files below a root, within the limits.
struct FileWriter<'a> {
    root: &'a Path,
    entries: usize,
    bytes: u64,
}

impl FileWriter<'_> {
    fn copy(&mut self, source: &Path, path: &Path) -> Result<()> {
        self.write(path, File::open(source).map_err(Error::io(format!("read {}", source.display())))?)
    }

    fn write(&mut self, path: &Path, content: impl Read) -> Result<()> {
        self.create(path, content).map_err(Error::io(format!("write the file {}", path.display())))
    }

    fn create(&mut self, path: &Path, content: impl Read) -> io::Result<()> {
        let mut target = self.root.to_owned();
        for name in path {
            if !target.is_dir() {
                fs::create_dir(&target)?;
                set_mode(&target, 0o755)?;
                self.entries += 1;
            }
            target.push(name);
        }

        self.entries += 1;
        self.bytes += io::copy(&mut content.take(self.remaining()), &mut File::create(&target)?)?;
        self.check_limits()?;
        set_mode(&target, 0o644)
    }

    /// Returns one more than the bytes that may still be written.
    fn remaining(&self) -> u64 {
        MAX_BYTES.saturating_sub(self.bytes) + 1
    }

    fn check_limits(&self) -> io::Result<()> {
        if self.entries > MAX_ENTRIES || self.bytes > MAX_BYTES {
            let message = format!("the application has more than {MAX_ENTRIES} files or {MAX_BYTES} bytes of files");
            return Err(io::Error::other(message));
        }
        Ok(())
    }

    /// Writes the `wanted` files that a bundle has, and removes them from the map.
    fn extract(&mut self, bundle: &Path, wanted: &mut BTreeMap<&str, Vec<PathBuf>>) -> Result<()> {
        let failed = || Error::io("read a bundle of files");
        let decoder = flate2::read::GzDecoder::new(File::open(bundle).map_err(failed())?);
        let mut archive = file_io::TarReader::new(decoder.take(self.remaining()));
        let scratch = self.root.join(SCRATCH);

        for entry in archive.entries().map_err(failed())? {
            let mut entry = entry.map_err(failed())?;
            let mut output = HashingWriter { file: File::create(&scratch).map_err(failed())?, hash: Sha256::new() };
            let size = io::copy(&mut entry, &mut output).map_err(failed())?;

            let digest = format!("sha256:{}", hex::encode(output.hash.finalize()));
            match wanted.remove(digest.as_str()) {
                Some(paths) => paths.iter().try_for_each(|path| self.copy(&scratch, path))?,
                None => {
                    self.entries += 1;
                    self.bytes += size;
                    self.check_limits().map_err(failed())?;
                }
            }
            fs::remove_file(&scratch).map_err(failed())?;
        }
        Ok(())
    }
}

struct HashingWriter {
    file: File,
    hash: Sha256,
}

impl Write for HashingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all(bytes)?;
        self.hash.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::locked::LockedComponent;

    fn write(id: &str, file: LockedFile) -> Result<tempfile::TempDir> {
        let root = tempfile::tempdir().unwrap();
        let component = LockedComponent { id: id.to_owned(), files: vec![file], ..LockedComponent::default() };
        let app = LockedApp { components: vec![component], ..LockedApp::default() };
        write_files(&app, &FileSources::default(), root.path()).map(|()| root)
    }

    #[test]
    fn files_stay_in_the_directory_of_their_component() {
        let inline = |path: &str| LockedFile { inline: Some("aGk=".to_owned()), digest: None, path: path.to_owned() };
        let root = write("web", inline("a/b")).unwrap();
        assert_eq!(fs::read_to_string(root.path().join("web/a/b")).unwrap(), "hi");

        for (id, path) in [("web", "../other/a"), ("web", "a/../../b"), ("web", ""), ("", "a")] {
            assert!(write(id, inline(path)).unwrap_err().to_string().contains("outside"), "{id} {path}");
        }
        assert!(relative_path("web", &inline("/a")).is_err() && relative_path("..", &inline("a")).is_err());
    }

    #[test]
    fn a_file_that_no_layer_has_is_an_error() {
        let file = LockedFile { inline: None, digest: Some("sha256:00".to_owned()), path: "a".to_owned() };
        assert!(write("web", file).unwrap_err().to_string().contains("lacks the file web/a"));
    }
}
