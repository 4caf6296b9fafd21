//! Loads versions of plugins: fetches and compiles them, and runs them in the process of plugins.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use api::view::View;
use plugin_protocol::PluginCompiler;
use serde_json::Value;
use std_ext::{CollectBTree, error_chain};

use crate::artifacts::{ArtifactSource, Artifacts};
use crate::error::{LoadError, NotLoaded};
use crate::guests::Guests;
use crate::object_source::ObjectSource;
use crate::output_log::OutputLog;
use crate::plugin::Plugin;
use crate::plugin_spec::PluginObject;
use crate::process::PluginProcess;
use crate::status::StoredVersion;
use crate::version::PluginVersion;

/// Program, compiler and source of artifacts.
#[derive(Clone, Debug)]
pub struct PluginConfig {
    /// Our own executable, which also runs plugins.
    pub program: PathBuf,
    /// Compiler of components, with its cache.
    pub compiler: Arc<dyn PluginCompiler>,
    /// Source of components.
    pub artifacts: Arc<dyn Artifacts>,
}

/// A plugin that was loaded, or the reason why not.
pub(crate) type Loaded = Result<Arc<Plugin>, NotLoaded>;

/// Loads versions of plugins, and keeps their files.
#[derive(Debug)]
pub(crate) struct PluginLoader {
    config: PluginConfig,
    /// The running process, while there are plugins.
    process: Option<Arc<PluginProcess>>,
    /// Digests of the artifacts on the disk, once others were removed.
    kept: Option<BTreeSet<String>>,
    output: Arc<OutputLog>,
    objects: Arc<dyn ObjectSource>,
}

impl PluginLoader {
    /// `output` keeps what the plugins print, and `objects` has what they may read.
    pub(crate) fn new(config: PluginConfig, output: Arc<OutputLog>, objects: Arc<dyn ObjectSource>) -> Self {
        Self { config, process: None, kept: None, output, objects }
    }

    /// Loads a version of a Plugin object, unless it is among the running ones.
    pub(crate) async fn load(
        &mut self,
        plugin: &Value,
        version: &StoredVersion,
        view: &View,
        running: &[Arc<PluginVersion>],
    ) -> Result<Arc<PluginVersion>, LoadError> {
        let (object, digest) = (PluginObject::read(&version.object(plugin), view), version.digest());
        if let Some(running) = running.iter().find(|running| running.object == object && running.digest == digest) {
            return Ok(Arc::clone(running));
        }
        if let Err(missing) = &object.secrets {
            return Err(LoadError::MissingSecret(missing.clone()));
        }

        let component = self.config.artifacts.fetch(&ArtifactSource::of(&object, view), digest).await?;

        // Compiling blocks until the compiler process exits, so it stays off the threads of the async runtime.
        let compiler = Arc::clone(&self.config.compiler);
        let compiled = tokio::task::spawn_blocking(move || compiler.compile(&component)).await??;
        if compiled.world != PluginObject::of(plugin).world {
            return Err(LoadError::WrongWorld(compiled.world));
        }

        let loaded = PluginVersion::load(&self.start_process()?, object, digest.to_owned(), compiled).await?;
        tracing::info!(plugin = loaded.object.name, digest, "loaded plugin");
        Ok(Arc::new(loaded))
    }

    fn start_process(&mut self) -> Result<Arc<PluginProcess>, LoadError> {
        if let Some(process) = &self.process {
            return Ok(Arc::clone(process));
        }
        let guests = Guests::new(Arc::clone(&self.output), Arc::clone(&self.objects));
        let process = PluginProcess::start(&self.config.program, guests).map_err(LoadError::StartProcess)?;
        Ok(Arc::clone(self.process.insert(Arc::new(process))))
    }

    /// Returns when the process has ended without being asked.
    pub(crate) async fn wait_for_end(&self) {
        match &self.process {
            Some(process) => process.wait_for_end().await,
            None => std::future::pending().await,
        }
    }

    /// Ends the process once no plugin uses it.
    pub(crate) fn end_process(&mut self) {
        self.process = None;
    }

    /// Removes artifacts and code of all other versions from the disk.
    pub(crate) fn remove_unused_files(&mut self, loaded: &[Arc<Plugin>]) {
        let versions = || loaded.iter().flat_map(|plugin| plugin.versions());
        let used: BTreeSet<String> = versions().map(|version| version.digest.clone()).collect_btree();
        if self.kept.as_ref() == Some(&used) {
            return;
        }

        let components = versions().map(|version| version.component).collect();
        let remove = || {
            self.config.artifacts.retain(&used)?;
            self.config.compiler.retain(&components)?;
            Ok::<(), Box<dyn std::error::Error>>(())
        };
        match remove() {
            Ok(()) => self.kept = Some(used),
            Err(error) => tracing::warn!(error = error_chain(&*error), "cannot remove artifacts of plugins"),
        }
    }
}
