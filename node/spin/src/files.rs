//! Writes the static files of an artifact to a directory.
//!
//! Only the locked application names paths. Entries of a bundle are found by their digests, so that neither their names
//! nor their types matter. [`write_files`] reads the artifact and a [`FileWriter`] writes the directory, so that they can
//! run in different processes.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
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

/// Name of the file for staged content. No component has this ID.
const SCRATCH: &str = ".entry";

/// The encoding of inline files, which Spin writes without padding.
pub(crate) const INLINE: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_encode_padding(false).with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The verified layers of an artifact that contain files. `L` is the location of a layer.
#[derive(Clone, Debug, Default)]
pub struct FileSources<L = PathBuf> {
    /// Layers of one file each, by digest.
    pub layers: BTreeMap<String, L>,
    /// Bundles.
    pub bundles: Vec<L>,
}

/// The destination of an application's files. Content comes before its paths, because only its digest tells which paths
/// an entry of a bundle has.
pub trait FileSink {
    /// Stores the content for the following calls of [`FileSink::place`].
    ///
    /// # Errors
    /// A limit is exceeded, or reading or writing fails.
    fn stage(&mut self, content: &mut dyn Read) -> io::Result<()>;

    /// Creates the file `ID/PATH` with the staged content.
    ///
    /// # Errors
    /// The path is invalid, a limit is exceeded, or writing fails.
    fn place(&mut self, path: &Path) -> io::Result<()>;
}

/// Writes the files of each component to `ID/PATH` of a sink. `open` opens a layer.
///
/// # Errors
/// A path leads out of its directory, a file is not in the artifact, a limit is exceeded, or writing fails.
pub fn write_files<L>(
    app: &LockedApp,
    sources: &FileSources<L>,
    open: &dyn Fn(&L) -> io::Result<File>,
    sink: &mut dyn FileSink,
) -> Result<()> {
    let mut in_bundles: BTreeMap<&str, Vec<PathBuf>> = BTreeMap::new();
    for component in &app.components {
        for file in &component.files {
            let path = relative_path(&component.id, file)?;
            let digest = file.digest.as_deref().unwrap_or_default();
            let staged = match (&file.inline, sources.layers.get(digest)) {
                (Some(inline), _) => {
                    let invalid = |_| Error::Invalid(format!("the content of {} is not Base64", path.display()));
                    sink.stage(&mut INLINE.decode(inline).map_err(invalid)?.as_slice())
                }
                (None, Some(layer)) => open(layer).and_then(|mut layer| sink.stage(&mut layer)),
                (None, None) => {
                    in_bundles.entry(digest).or_default().push(path);
                    continue;
                }
            };
            staged.and_then(|()| sink.place(&path)).map_err(Error::io(format!("write the file {}", path.display())))?;
        }
    }

    for bundle in &sources.bundles {
        let extracted = open(bundle).and_then(|bundle| extract(bundle, &mut in_bundles, sink));
        extracted.map_err(Error::io("unpack a bundle of files"))?;
    }
    match in_bundles.values().flatten().next() {
        Some(path) => Err(Error::Invalid(format!("the artifact lacks the file {}: push it again", path.display()))),
        None => Ok(()),
    }
}

/// Writes the `wanted` files that a bundle has, and removes them from the map.
fn extract(bundle: File, wanted: &mut BTreeMap<&str, Vec<PathBuf>>, sink: &mut dyn FileSink) -> io::Result<()> {
    let mut archive = file_io::TarReader::new(flate2::read::GzDecoder::new(bundle).take(MAX_BYTES + 1));
    for entry in archive.entries()? {
        let mut content = HashingReader { inner: entry?, hash: Sha256::new() };
        sink.stage(&mut content)?;

        let digest = format!("sha256:{}", hex::encode(content.hash.finalize()));
        wanted.remove(digest.as_str()).unwrap_or_default().iter().try_for_each(|path| sink.place(path))?;
    }
    Ok(())
}

/// Returns the path of a file below the root.
fn relative_path(component: &str, file: &LockedFile) -> Result<PathBuf> {
    if is_below(Path::new(component)) && is_below(Path::new(&file.path)) {
        Ok(Path::new(component).join(&file.path))
    } else {
        Err(Error::Invalid(format!("the file {:?} is outside the directory of component {component:?}", file.path)))
    }
}

fn is_below(path: &Path) -> bool {
    !path.as_os_str().is_empty() && path.components().all(|part| matches!(part, Component::Normal(_)))
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Creates regular files below a root, readable for all users and within the limits. It does not trust its caller.
#[derive(Debug)]
pub struct FileWriter<'a> {
    root: &'a Path,
    /// The file with the staged content: [`SCRATCH`], or the path at which it was first placed.
    staged: Option<PathBuf>,
    entries: usize,
    bytes: u64,
}

impl<'a> FileWriter<'a> {
    /// Starts to write to an empty directory.
    ///
    /// # Errors
    /// The directory cannot be changed.
    pub fn new(root: &'a Path) -> io::Result<Self> {
        set_mode(root, 0o755)?;
        Ok(Self { root, staged: None, entries: 0, bytes: 0 })
    }

    /// Removes staged content that has no path.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn finish(self) -> io::Result<()> {
        self.staged.filter(|staged| *staged == self.root.join(SCRATCH)).map_or(Ok(()), fs::remove_file)
    }

    fn create_directories(&mut self, file: &Path) -> io::Result<()> {
        let missing: Vec<&Path> = file.ancestors().skip(1).take_while(|directory| !directory.is_dir()).collect();
        for directory in missing.into_iter().rev() {
            self.count_entry(0)?;
            fs::create_dir(directory)?;
            set_mode(directory, 0o755)?;
        }
        Ok(())
    }

    fn create_file(&mut self, path: &Path, content: &mut dyn Read) -> io::Result<()> {
        let size = io::copy(&mut content.take(MAX_BYTES.saturating_sub(self.bytes) + 1), &mut File::create(path)?)?;
        self.count_entry(size)?;
        set_mode(path, 0o644)
    }

    fn count_entry(&mut self, size: u64) -> io::Result<()> {
        self.entries += 1;
        self.bytes += size;
        if self.entries > MAX_ENTRIES || self.bytes > MAX_BYTES {
            let message = format!("the application has more than {MAX_ENTRIES} files or {MAX_BYTES} bytes of files");
            return Err(io::Error::other(message));
        }
        Ok(())
    }
}

impl FileSink for FileWriter<'_> {
    fn stage(&mut self, content: &mut dyn Read) -> io::Result<()> {
        let scratch = self.root.join(SCRATCH);
        self.create_file(&scratch, content)?;
        self.staged = Some(scratch);
        Ok(())
    }

    fn place(&mut self, path: &Path) -> io::Result<()> {
        if !is_below(path) || path.components().count() < 2 {
            return Err(io::Error::other("the path is outside the directories of the components"));
        }
        let staged = self.staged.clone().ok_or_else(|| io::Error::other("the file has no content"))?;
        let target = self.root.join(path);
        self.create_directories(&target)?;

        if staged == self.root.join(SCRATCH) {
            fs::rename(&staged, &target)?;
            self.staged = Some(target);
        } else if staged != target {
            self.create_file(&target, &mut File::open(staged)?)?;
        }
        Ok(())
    }
}

struct HashingReader<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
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
        let mut writer = FileWriter::new(root.path()).unwrap();
        write_files(&app, &FileSources::<PathBuf>::default(), &|path| File::open(path), &mut writer).map(|()| root)
    }

    #[test]
    fn the_writer_refuses_paths_outside_its_root_and_leaves_only_placed_files() {
        let root = tempfile::tempdir().unwrap();
        let inner = root.path().join("files");
        fs::create_dir(&inner).unwrap();
        let mut writer = FileWriter::new(&inner).unwrap();
        assert!(writer.place(Path::new("web/a")).is_err());

        writer.stage(&mut &b"hi"[..]).unwrap();
        let absolute = root.path().join("a");
        for path in ["../a", "web/../../a", absolute.to_str().unwrap(), "web", ""] {
            assert!(writer.place(Path::new(path)).unwrap_err().to_string().contains("outside"), "{path}");
        }
        ["web/a", "web/b", "web/a"].iter().for_each(|path| writer.place(Path::new(path)).unwrap());
        writer.stage(&mut &b"unused"[..]).unwrap();
        writer.finish().unwrap();

        assert_eq!(["web/a", "web/b"].map(|path| fs::read_to_string(inner.join(path)).unwrap()), ["hi", "hi"]);
        assert_eq!([root.path(), &inner].map(|dir| dir.read_dir().unwrap().count()), [1, 1]);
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
