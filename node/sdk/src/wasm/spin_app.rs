//! Spin applications for `wasm build`, `run`, `inspect` and `push`. A directory is packaged as an artifact first, so that
//! it behaves exactly as it will in a pod.

mod build;
mod inspect;
mod package;

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Context;
pub(super) use build::{build, should_build};
use cli::arguments::Run;
pub(super) use package::package;
use registry_client::BlobStore;
use registry_client::archive::{self, ExportedImage};
use registry_client::manifest::Manifest;
use runtime::images::spin_artifact::{SpinArtifact, SpinBinary};
use spin::VARIABLE_PREFIX;
use wasm::{EntryPoint, Program, SpinProgram, WorkerSpec};

use super::artifact::Artifact;

/// Returns the manifest that a path names: the file itself, or the `spin.toml` of a directory.
pub fn manifest_path(path: &Path) -> Option<PathBuf> {
    let file = if path.is_dir() { path.join(spin::manifest::FILE_NAME) } else { path.to_owned() };
    (file.is_file() && file.extension().is_some_and(|extension| extension == "toml")).then_some(file)
}

/// Packages an application as an OCI archive in an empty directory, and returns the archive's path.
pub fn write_archive(manifest: &Path, dir: &Path) -> anyhow::Result<PathBuf> {
    let blobs = BlobStore::open(&dir.join("blobs"))?;
    let image = ExportedImage { digest: package(manifest, &blobs)?.1, reference: None };
    let path = dir.join("spin-application.tar");
    let written = File::create(&path).and_then(|file| archive::write(&[image], &blobs, file));
    written.with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// Reads a manifest, and returns it with its directory.
fn read_manifest(file: &Path) -> anyhow::Result<(spin::manifest::Manifest, PathBuf)> {
    let failed = || format!("cannot read {}", file.display());
    let manifest = spin::manifest::Manifest::parse(&std::fs::read_to_string(file).with_context(failed)?);
    let dir = std::path::absolute(file)?.with_file_name("").canonicalize().with_context(failed)?;
    Ok((manifest.with_context(failed)?, dir))
}

/// A Spin application whose layers are on this machine.
#[derive(Debug)]
pub(super) struct SpinApp {
    artifact: SpinArtifact,
    blobs: BlobStore,
}

impl SpinApp {
    /// Reads an application from the blobs in `dir`. The result has the binary of one of its components.
    pub(super) fn open(manifest: &Manifest, dir: &Path) -> anyhow::Result<Artifact> {
        let blobs = BlobStore::open(&dir.join("blobs")).with_context(|| format!("cannot use {}", dir.display()))?;
        let app = Self { artifact: SpinArtifact::read(manifest, &blobs, u64::MAX)?, blobs };
        let first = app.binary(app.artifact.binaries.first().context("the application has no component")?)?;
        Ok(Artifact { spin: Some(Box::new(app)), ..first })
    }

    fn binary(&self, binary: &SpinBinary) -> anyhow::Result<Artifact> {
        let components = &self.artifact.application.components;
        let component = components.iter().find(|component| component.source == binary.source);
        let name = component.map(|component| component.id.clone()).unwrap_or_default();
        let bytes = self.blobs.read(&binary.digest).with_context(|| format!("cannot read the component {name}"))?;
        Ok(Artifact { path: self.blobs.path(&binary.digest), bytes, name, spin: None })
    }

    /// Compiles the components with `compile`, writes the static files below `dir`, and adapts `spec` to the application.
    pub(super) fn program(
        &self,
        options: &Run,
        dir: &Path,
        spec: &mut WorkerSpec,
        compile: impl Fn(&Artifact) -> anyhow::Result<File>,
    ) -> anyhow::Result<Program> {
        anyhow::ensure!(options.volumes.is_empty(), "--volume: a Spin component sees only the `files` of its manifest");
        anyhow::ensure!(
            options.args.is_empty() || !self.artifact.application.commands.is_empty(),
            "a Spin application without a command trigger takes no arguments: put flags before its name; --serve-address and --port set where it is served"
        );
        let missing = wasm::missing_imports(&self.artifact.interfaces());
        let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
        anyhow::ensure!(
            missing.is_empty(),
            "the application has imports that Bireme does not provide: {}",
            missing.join(", ")
        );

        let mut application = self.artifact.application.clone();
        if let Some((name, _)) = options.variables.iter().find(|(name, _)| !application.variables.contains_key(name)) {
            anyhow::bail!("--variable: the application has no variable {name:?}");
        }
        application.components.iter_mut().for_each(|component| component.env.extend(options.env.clone()));
        spec.env = variables(options)?;
        spec.entry = if application.is_server() { EntryPoint::Http } else { EntryPoint::Command };

        let code = self.artifact.binaries.iter().map(|binary| compile(&self.binary(binary)?));
        let code = code.collect::<anyhow::Result<_>>()?;
        let files = self.write_files(&dir.join("spin-files")).context("cannot write the application's files")?;
        Ok(Program::Spin(Box::new(SpinProgram { application, code, files })))
    }

    /// Writes the static files unless `parent` has them, and returns their directory.
    fn write_files(&self, parent: &Path) -> anyhow::Result<Option<PathBuf>> {
        let Some(digest) = &self.artifact.files else { return Ok(None) };
        let dir = parent.join(digest.hex());
        if !dir.is_dir() {
            std::fs::create_dir_all(parent)?;
            let partial = tempfile::tempdir_in(parent)?;
            let mut writer = spin::FileWriter::new(partial.path())?;
            self.artifact.write_files(&self.blobs, &mut writer)?;
            writer.finish()?;
            // Another process may have written the same files meanwhile.
            std::fs::rename(partial.path(), &dir).or_else(|error| if dir.is_dir() { Ok(()) } else { Err(error) })?;
        }
        Ok(Some(dir))
    }
}

/// Returns the host's environment: from `.env`, this process, `--env` and `--variable`. The last value wins.
fn variables(options: &Run) -> anyhow::Result<Vec<(String, String)>> {
    let dotenv = Path::new(".env");
    let dotenv =
        if dotenv.is_file() { std::fs::read_to_string(dotenv).context("cannot read .env")? } else { String::new() };
    let own =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let inherited = spin::parse_dotenv(&dotenv).into_iter().chain(own);
    let inherited = inherited.filter(|(name, _)| name.starts_with(VARIABLE_PREFIX));

    let flags = options.variables.iter();
    let flags = flags.map(|(name, value)| (format!("{VARIABLE_PREFIX}_{}", name.to_ascii_uppercase()), value.clone()));
    Ok(inherited.chain(options.env.clone()).chain(flags).collect())
}
