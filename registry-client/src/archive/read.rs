//! Reads image archives.

use std::io::{self, BufReader, Read};
use std::path::{Component, Path};

use flate2::read::MultiGzDecoder;
use tar::EntryType;

use super::contents::ArchiveContents;
use super::docker::SavedImage;
use super::image_name::ImageName;
use super::{ArchiveError, DOCKER_INDEX, INDEX, LAYOUT};
use crate::blobs::BlobStore;
use crate::digest::Digest;
use crate::local::{self, BlobReader};
use crate::manifest::{DOCUMENT_LENGTH_MAX, Document, PlatformPreference};
use crate::pull::{PullError, PulledImage};
use crate::reference::Reference;

/// Most entries of an archive: enough for hundreds of images with the most layers that an image can have.
const ENTRIES_MAX: u64 = 100_000;
/// Maximum length of a path in bytes. All paths are kept in memory, and no file of an image has a longer one.
const PATH_LENGTH_MAX: usize = 512;
/// First bytes of gzip.
const GZIP: [u8; 2] = [0x1f, 0x8b];

/// An archive that was read. Content that is not imported is deleted when this is dropped.
#[derive(Debug)]
pub struct Archive<'a> {
    contents: ArchiveContents<'a>,
    /// Images that the archive lists.
    pub images: Vec<ArchivedImage>,
}

/// One image of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedImage {
    /// Digest of its manifest, or of an index for several platforms.
    pub digest: Digest,
    /// Its name in the archive.
    pub name: ImageName,
}

impl<'a> Archive<'a> {
    /// Reads an archive to its end. New content goes to `scratch`, which must be on the file system of the store.
    /// Blocks.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn read(source: impl Read, blobs: &'a BlobStore, scratch: &Path) -> Result<Self, ArchiveError> {
        let mut source = BufReader::new(source);
        let mut head = Vec::new();
        let result = source.by_ref().take(GZIP.len() as u64).read_to_end(&mut head);
        result.map_err(|cause| ArchiveError::Broken { entries: 0, cause })?;
        let is_gzip = head == GZIP;
        let source = io::Cursor::new(head).chain(source);
        let mut contents = ArchiveContents::new(blobs, scratch).map_err(|cause| ArchiveError::Disk { cause })?;
        let lists = if is_gzip {
            read_entries(MultiGzDecoder::new(source), &mut contents)
        } else {
            read_entries(source, &mut contents)
        }?;
        let images = lists.images(&mut contents)?;
        Ok(Self { contents, images })
    }

    /// Moves the blobs that this machine needs of an image into the store, as if the image had been pulled.
    ///
    /// # Errors
    /// When the image is not for this machine or lacks content, or the disk cannot be written.
    pub fn import(
        &mut self,
        entry: &ArchivedImage,
        reference: &Reference,
        preferred: PlatformPreference,
    ) -> Result<PulledImage, PullError> {
        let pulled = local::resolve_local(reference, &self.contents, &entry.digest, preferred)?;
        let digests = std::iter::once(&pulled.manifest.config).chain(&pulled.manifest.layers).map(|part| &part.digest);
        for digest in digests.chain([&pulled.digest]) {
            self.contents.move_to_store(digest).map_err(|cause| PullError::Disk {
                reference: reference.to_string(),
                what: format!("blob {digest}"),
                cause,
            })?;
        }
        Ok(pulled)
    }
}

impl BlobReader for ArchiveContents<'_> {
    fn has(&self, digest: &Digest) -> bool {
        self.has(digest)
    }

    fn read_document(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        self.document(digest)
    }
}

/// Lists of images in an archive, as bytes.
#[derive(Debug, Default)]
struct ImageLists {
    layout: bool,
    index: Option<Vec<u8>>,
    docker: Option<Vec<u8>>,
}

/// Reads all entries of a tar.
fn read_entries(source: impl Read, contents: &mut ArchiveContents<'_>) -> Result<ImageLists, ArchiveError> {
    let mut tar = file_io::TarReader::new(source);
    let mut lists = ImageLists::default();
    let mut count = 0;
    // Hard and symbolic links give a file a second path.
    let mut links = Vec::new();
    for entry in tar.entries().map_err(|cause| ArchiveError::Broken { entries: 0, cause })? {
        let broken = |cause: io::Error| {
            let is_tar = count > 0 || cause.kind() == io::ErrorKind::FileTooLarge;
            if is_tar { ArchiveError::Broken { entries: count, cause } } else { ArchiveError::NotATar }
        };
        let mut entry = entry.map_err(broken)?;
        if count == ENTRIES_MAX {
            return Err(ArchiveError::TooMany(ENTRIES_MAX));
        }
        let Some(path) = normalize_path(Path::new(""), &entry.path().map_err(broken)?) else { continue };
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let mut file = CompleteReader { remaining: entry.size(), file: &mut entry };
                match path.as_str() {
                    LAYOUT => lists.layout = true,
                    INDEX => lists.index = Some(read_list(&mut file, INDEX, count)?),
                    DOCKER_INDEX => lists.docker = Some(read_list(&mut file, DOCKER_INDEX, count)?),
                    _ => contents.add_file(path, &mut file, count)?,
                }
            }
            EntryType::Symlink | EntryType::Link => {
                let target = entry.link_name().map_err(broken)?;
                let folder = match entry.header().entry_type() {
                    EntryType::Symlink => Path::new(&path).parent().map(Path::to_owned).unwrap_or_default(),
                    _ => Path::new("").to_owned(),
                };
                links.extend(target.and_then(|target| normalize_path(&folder, &target)).map(|target| (path, target)));
            }
            _ => {}
        }
        count += 1;
    }
    if count == 0 {
        return Err(ArchiveError::NotATar);
    }
    links.into_iter().for_each(|(path, target)| contents.alias(path, &target));
    Ok(lists)
}

/// Normalizes a path within the archive. Returns `None` if it is too long or leads out of the archive. The result is
/// no path on the disk.
fn normalize_path(folder: &Path, path: &Path) -> Option<String> {
    if folder.as_os_str().len() + path.as_os_str().len() > PATH_LENGTH_MAX {
        return None;
    }

    let mut parts: Vec<&str> = Vec::new();
    for part in folder.components().chain(path.components()) {
        match part {
            Component::Normal(name) => parts.push(name.to_str()?),
            Component::ParentDir => drop(parts.pop()?),
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    (!parts.is_empty()).then(|| parts.join("/"))
}

/// Reader that fails when a file ends too soon: the tar library returns truncated content without an error.
struct CompleteReader<R> {
    remaining: u64,
    file: R,
}

impl<R: Read> Read for CompleteReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        if count == 0 && self.remaining > 0 && !buffer.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.remaining = self.remaining.saturating_sub(count as u64);
        Ok(count)
    }
}

fn read_list(entry: &mut impl Read, file: &'static str, entries: u64) -> Result<Vec<u8>, ArchiveError> {
    let mut bytes = Vec::new();
    let limit = DOCUMENT_LENGTH_MAX as u64;
    let read = entry.take(limit + 1).read_to_end(&mut bytes);
    read.map_err(|cause| ArchiveError::Broken { entries, cause })?;
    if bytes.len() as u64 > limit {
        return Err(ArchiveError::List { file, why: format!("it has more than {limit} bytes") });
    }
    Ok(bytes)
}

impl ImageLists {
    /// Images that the lists name. If an archive has both lists, the OCI layout counts, and Docker's adds names.
    fn images(self, contents: &mut ArchiveContents<'_>) -> Result<Vec<ArchivedImage>, ArchiveError> {
        let saved = self.docker.as_deref().map(SavedImage::list).transpose()?.unwrap_or_default();
        let Some(index) = self.index.filter(|_| self.layout) else {
            if saved.is_empty() {
                return Err(ArchiveError::NoImage);
            }
            return saved.iter().map(|saved| saved.entry(contents)).collect();
        };
        let invalid = |why: String| ArchiveError::List { file: INDEX, why };
        let Document::Index(index) = Document::parse(&index).map_err(|error| invalid(error.to_string()))? else {
            return Err(invalid("it is not an index".to_owned()));
        };
        let mut images: Vec<ArchivedImage> = Vec::new();
        for descriptor in index.manifests {
            let name = ImageName::from_annotations(&descriptor.annotations);
            match images.iter_mut().find(|image| image.digest == descriptor.digest) {
                Some(image) => image.name = std::mem::take(&mut image.name).merge(name),
                None => images.push(ArchivedImage { digest: descriptor.digest, name }),
            }
        }
        for image in images.iter_mut().filter(|image| !matches!(image.name, ImageName::References(_))) {
            let config = match contents.document(&image.digest).ok().and_then(|bytes| Document::parse(&bytes).ok()) {
                Some(Document::Manifest(manifest)) => manifest.config.digest,
                _ => continue,
            };
            let names = saved.iter().filter_map(|saved| saved.name_for_config(contents, &config));
            image.name = names.fold(std::mem::take(&mut image.name), ImageName::merge);
        }
        if images.is_empty() { Err(invalid("it names no image".to_owned())) } else { Ok(images) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_within_the_archive() {
        let of = |folder: &str, path: &str| normalize_path(Path::new(folder), Path::new(path));
        assert_eq!(of("", "./blobs/sha256/x").as_deref(), Some("blobs/sha256/x"));
        assert_eq!(of("a", "../b/layer.tar").as_deref(), Some("b/layer.tar"));
        assert_eq!(of("", "/index.json").as_deref(), Some("index.json"));
        assert_eq!((of("", "../x"), of("", "./")), (None, None));
        assert_eq!(of("a", &"b".repeat(PATH_LENGTH_MAX)), None);
    }

    #[test]
    fn an_archive_with_an_oversized_file_name_is_refused() {
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        tar.append_data(&mut header, "a".repeat(2 << 20), std::io::empty()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(&dir.path().join("blobs")).unwrap();

        let error = Archive::read(std::io::Cursor::new(tar.into_inner().unwrap()), &blobs, dir.path()).unwrap_err();

        assert!(std_ext::error_chain(&error).contains("bytes of headers"), "{error:?}");
    }
}
