//! Artifacts of plugins: where they come from, and their compiled code.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use api::view::View;
use async_trait::async_trait;
use plugin_protocol::World;
use serde_json::Value;
use wasm::plugins::world_of;
use wasm::{Cache, CompileLimits, Digest};

use crate::error::LoadError;
use crate::plugin_spec::{NamespacedName, PluginObject};

/// An artifact that a reference names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedArtifact {
    /// Digest of its manifest.
    pub digest: String,
    /// Version for people: an annotation of the image, or else the tag.
    pub version: String,
}

/// The place of an artifact.
#[derive(Clone, Debug, PartialEq)]
pub struct ArtifactSource {
    /// Its reference in a registry.
    pub reference: String,
    /// Secrets that may have credentials for the registry.
    pub secrets: Vec<Value>,
}

impl ArtifactSource {
    /// Missing Secrets are skipped: the artifact may be public.
    pub(crate) fn of(object: &PluginObject, view: &View) -> Self {
        let find = |name: &NamespacedName| view.find("", "secrets", &name.namespace, &name.name)?.to_value().ok();
        Self { reference: object.artifact.clone(), secrets: object.pull_secrets.iter().filter_map(find).collect() }
    }
}

/// A store of artifacts: registries, and the disk of this machine.
#[async_trait]
pub trait Artifacts: Send + Sync + Debug {
    /// Finds the artifact that a reference names now.
    ///
    /// # Errors
    /// The message for people.
    async fn resolve(&self, source: &ArtifactSource) -> Result<ResolvedArtifact, String>;

    /// Returns the path of a component that was resolved before. It stays on disk, so that a restart needs no registry.
    ///
    /// # Errors
    /// The message for people.
    async fn fetch(&self, source: &ArtifactSource, digest: &str) -> Result<PathBuf, String>;

    /// Removes all artifacts from the disk but those with these digests.
    ///
    /// # Errors
    /// If the disk cannot be read or written.
    fn retain(&self, digests: &BTreeSet<String>) -> io::Result<()>;
}

/// A component, ready to be loaded.
#[derive(Debug)]
pub(crate) struct CompiledComponent {
    pub(crate) world: World,
    /// Digest of the component, under which its code is cached.
    pub(crate) digest: Digest,
    pub(crate) code: File,
}

/// Compiles the component at this path, unless its code is cached. Blocks.
pub(crate) fn compile(cache: &Cache, program: &Path, component: &Path) -> Result<CompiledComponent, LoadError> {
    let bytes = std::fs::read(component).map_err(|source| LoadError::Read { path: component.to_owned(), source })?;
    let artifact = wasm::inspect(&bytes)?;
    let world = world_of(&artifact)?;
    let digest = Digest::of(&bytes);
    let code = cache.get_or_compile(program, component, digest, CompileLimits::default());
    Ok(CompiledComponent { world, digest, code: code? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_is_told_from_one_that_is_not_a_plugin() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::open(&directory.path().join("code")).unwrap();
        let path = directory.path().join("plugin.wasm");
        let error = || compile(&cache, &directory.path().join("unused compiler"), &path).unwrap_err();
        assert!(matches!(error(), LoadError::Read { source, .. } if source.kind() == io::ErrorKind::NotFound));

        std::fs::write(&path, "this is not WebAssembly").unwrap();
        assert!(matches!(error(), LoadError::Inspect(_)));
    }
}
