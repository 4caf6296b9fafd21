//! Reads the Spin application of the image that is the inspector's root directory, so that no path or link leads out of it.

use std::io;
use std::path::Path;

use spin::FileSources;
use spin::artifact::{APPLICATION_LAYER, package_in_place};
use spin::manifest::{Manifest, Source};

use super::child::Agent;
use crate::images::spin_artifact::{SpinArtifact, SpinError};
use crate::images::spin_package::{IMAGE_MANIFEST, LoadError, SpinPackage};

/// Path at which Spin's shim expects the runtime configuration.
const RUNTIME_CONFIG: &str = "/runtime-config.toml";

/// Maximum size of the manifest and of the runtime configuration in bytes.
const MAX_TEXT: u64 = 256 << 10;

/// Stores the components, each of at most `max_size` bytes, as blobs. Returns the application and its static files.
pub(super) fn read(agent: &Agent, max_size: u64) -> Result<(SpinArtifact, FileSources), SpinError> {
    let manifest = Manifest::parse(&read_text(IMAGE_MANIFEST)?)?;
    let mut package = SpinPackage::new(agent);
    let binaries = package.add_components(&manifest, &|source| load(agent, source, max_size), max_size)?;
    let (locked, sources) = package_in_place(&manifest, &|path| Some(Path::new("/").join(path)), &binaries)?;
    package.add(APPLICATION_LAYER, &locked)?;

    let mut artifact = SpinArtifact::read(&package.finish(b"{}")?, agent, max_size)?;
    if Path::new(RUNTIME_CONFIG).exists() {
        artifact.application.runtime_config = Some(read_text(RUNTIME_CONFIG)?);
    }
    Ok((artifact, sources))
}

fn load(agent: &Agent, source: &Source, max_size: u64) -> Result<Vec<u8>, LoadError> {
    match source {
        Source::Path(path) => Ok(read_file(path, max_size)?),
        Source::Url { url, digest } => Ok(agent.download(url, digest.parse()?)?),
        Source::Package { package } => Err(SpinError::PackageSource(package.clone()).into()),
    }
}

fn read_text(path: &str) -> Result<String, SpinError> {
    let text = String::from_utf8(read_file(path, MAX_TEXT)?);
    text.map_err(|error| SpinError::ImageFile(path.to_owned(), io::Error::other(error)))
}

fn read_file(path: &str, limit: u64) -> Result<Vec<u8>, SpinError> {
    let failed = |cause| SpinError::ImageFile(path.to_owned(), cause);
    let metadata = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file);
    if metadata.ok_or_else(|| failed(io::Error::other("there is no such file")))?.len() > limit {
        return Err(failed(io::Error::other(format!("it has more than {limit} bytes"))));
    }
    std::fs::read(path).map_err(failed)
}
