//! Prepares Spin applications: has the inspector read them, writes their files as one layer, and compiles their components.

use registry_client::Digest;
use registry_client::manifest::ProcessConfig;
use runtime_contract::{Image, SandboxKind};
use spin::artifact::WASM_LAYER;

use super::{ImageError, PullJob};
use crate::images::inspector::InspectorError;
use crate::images::inspector::protocol::{Job, SpinAnswer};
use crate::images::{ImageContent, StoredImage};

impl PullJob<'_> {
    /// Checks the sizes of the components in Spin's artifact, before they are fetched.
    pub(super) fn check_spin_size(&self) -> Result<(), ImageError> {
        let mut sum = 0_u64;
        for layer in self.manifest.layers.iter().filter(|layer| layer.media_type == WASM_LAYER) {
            self.check_size(layer.size)?;
            sum = sum.saturating_add(layer.size);
        }
        let limit = self.store.max_application_size();
        if sum > limit { Err(self.spin_error(InspectorError::TooLarge(limit))) } else { Ok(()) }
    }

    pub(super) async fn prepare_spin(&self, process: ProcessConfig) -> Result<StoredImage, ImageError> {
        self.store_spin(Job::SpinArtifact(Box::new(self.manifest.clone())), process).await
    }

    /// Reads an application, writes its files, and compiles its components.
    pub(super) async fn store_spin(&self, job: Job, process: ProcessConfig) -> Result<StoredImage, ImageError> {
        let (answer, files) = self.read_spin(job).await.map_err(|source| self.spin_error(source))?;
        let SpinAnswer { application, binaries, interfaces } = answer;

        // With missing imports nothing is compiled: creating the container reports them.
        if wasm::missing_imports(&interfaces).is_empty() {
            for digest in &binaries {
                let compiled = self.store.compiled_code(digest, Some(self.reference)).await;
                compiled.map_err(|source| ImageError::Compile { reference: self.reference.to_owned(), source })?;
            }
        }

        let image = Image {
            kind: SandboxKind::Wasm,
            imports: interfaces.imports,
            exports: interfaces.exports,
            uses_stores: application.uses_stores(),
            ..self.image(self.manifest, &process)
        };
        Ok(StoredImage { image, process, content: ImageContent::Spin { application, binaries, files } })
    }

    /// Returns the application, and the name of the layer with its files if it has any.
    async fn read_spin(&self, job: Job) -> Result<(SpinAnswer, Option<Digest>), InspectorError> {
        let (mut inspector, session) = self.store.start_inspector(job).await?;
        let (answer, mut session) = inspector.answer::<SpinAnswer>(session).await?;
        let SpinAnswer { application, binaries, .. } = &answer;
        if application.check_components().is_err() || application.sources().len() != binaries.len() {
            return Err(InspectorError::Protocol("the application is invalid"));
        }
        binaries.iter().try_for_each(|digest| session.check_readable(digest))?;

        // No other image gets this layer, because its content is whatever the inspector sends.
        let has_files = application.components.iter().any(|component| component.has_files);
        let files = has_files.then(|| Digest::of(format!("files in the image {}", self.id).as_bytes()));
        if let Some(name) = files.clone() {
            inspector.supervise(self.store.layers.ensure_written(name, move |dir| session.receive_files(dir))).await?;
        }
        Ok((answer, files))
    }

    fn spin_error(&self, source: InspectorError) -> ImageError {
        ImageError::Spin { reference: self.reference.to_owned(), source }
    }
}
