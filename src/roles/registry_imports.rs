//! Finds out at the registries which imports of Wasm images no node offers. The server needs this for [`api::wasm_imports`].
//!
//! Only little is fetched: the manifest, and for a Wasm artifact its config, which lists the imports of a component, or
//! else the artifact itself if it is small. A config does not tell whether an import has only types and so needs no
//! host, so a missing import is confirmed with the start of the artifact.
//!
//! If the imports cannot be found out, the image counts as fine, because the
//! node checks each artifact and names the missing import.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::wasm_imports::{ImportInspector, MissingImports, PodImage};
use async_trait::async_trait;
use parking_lot::Mutex;
use registry_client::docker_config::DockerConfig;
use registry_client::image_builder::WasmConfig;
use registry_client::manifest::{Descriptor, ImageConfig, Manifest, media};
use registry_client::{Client, PullError, Reference, RemoteImage};
use runtime::images::detect::{ManifestKind, detect};
use seam::{Moment, Seam};
use tokio::sync::{Semaphore, watch};
use wasm::{BinaryFormat, EntryPoint};

/// Timeout of the lookup of one image.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Images that are looked up at the same time. Further ones are left to their nodes.
const LOOKUPS_MAX: usize = 16;
/// Cached images. If all entries are still valid, further images are left to their nodes.
const CACHED_IMAGES_MAX: usize = 4096;
/// Time for which an image without missing imports is cached, since its tag may move to another image.
const FINE_TTL: Duration = Duration::from_secs(600);
/// The same for an image with missing imports, whose author may push a fixed one at once.
const MISSING_TTL: Duration = Duration::from_secs(5);
/// Time after which a registry that failed is asked again.
const UNKNOWN_TTL: Duration = Duration::from_secs(60);
/// Largest artifact, in bytes, that is fetched to read its imports if its config does not list them.
const ARTIFACT_MAX: u64 = 1 << 20;
/// Bytes at the start of a component in which its imports are looked for.
const ARTIFACT_START: usize = 1 << 20;

/// Imports of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ImageImports {
    /// A Wasm artifact, with its missing imports.
    Wasm(MissingImports),
    /// Another image, which imports nothing.
    NotWasm,
    /// The registry did not return enough information.
    Unknown,
}

impl ImageImports {
    fn missing(&self) -> MissingImports {
        match self {
            Self::Wasm(missing) => Arc::clone(missing),
            Self::NotWasm | Self::Unknown => Arc::default(),
        }
    }

    fn ttl(&self) -> Duration {
        match self {
            Self::Wasm(missing) if !missing.is_empty() => MISSING_TTL,
            Self::Wasm(_) | Self::NotWasm => FINE_TTL,
            Self::Unknown => UNKNOWN_TTL,
        }
    }
}

/// Result of a lookup and its time, once there is one.
type LookupResult = Option<(Moment, ImageImports)>;

/// A lookup, running or finished.
#[derive(Debug)]
struct Lookup {
    started: Moment,
    result: watch::Receiver<LookupResult>,
}

impl Lookup {
    fn is_fresh(&self, now: Moment) -> bool {
        match &*self.result.borrow() {
            Some((finished_at, imports)) => now.since(*finished_at) < imports.ttl(),
            None => now.since(self.started) < LOOKUP_TIMEOUT,
        }
    }

    fn is_wasm(&self) -> bool {
        matches!(*self.result.borrow(), Some((_, ImageImports::Wasm(_))))
    }
}

/// Looks up the imports of images at their registries, and caches the results.
#[derive(Debug)]
pub(crate) struct RegistryImports {
    client: Client,
    seam: Seam,
    lookups: Mutex<HashMap<String, Lookup>>,
    lookup_slots: Arc<Semaphore>,
}

impl RegistryImports {
    /// Creates a cache. The client reaches registries with the settings of the nodes.
    pub(crate) fn new(seam: Seam, client: Client) -> Self {
        Self { client, seam, lookups: Mutex::default(), lookup_slots: Arc::new(Semaphore::new(LOOKUPS_MAX)) }
    }

    /// Starts a lookup, or returns the cached one. Returns `None` if there are too many.
    fn start_lookup(
        &self,
        image: PodImage<'_>,
        on_node: bool,
        pull_secrets: Vec<Vec<u8>>,
    ) -> Option<watch::Receiver<LookupResult>> {
        let now = self.seam.moment();
        let mut lookups = self.lookups.lock();
        let cached = lookups.get(&key(image));
        if let Some(lookup) = cached.filter(|cached| cached.is_fresh(now)) {
            return Some(lookup.result.clone());
        }
        let was_wasm = cached.is_some_and(Lookup::is_wasm);
        if lookups.len() >= CACHED_IMAGES_MAX {
            lookups.retain(|_, lookup| lookup.is_fresh(now));
        }
        if lookups.len() >= CACHED_IMAGES_MAX {
            return None;
        }
        let (sender, receiver) = watch::channel(None);
        if on_node && !was_wasm {
            sender.send_replace(Some((now, ImageImports::NotWasm)));
        } else {
            let slot = Arc::clone(&self.lookup_slots).try_acquire_owned().ok()?;
            let client = self.client.clone();
            let seam = self.seam.clone();
            let reference = image.reference.to_owned();
            self.seam.spawn("image lookup", async move {
                let imports = seam.timeout(LOOKUP_TIMEOUT, inspect_image(&client, &reference, &pull_secrets)).await;
                sender.send_replace(Some((seam.moment(), imports.unwrap_or(ImageImports::Unknown))));
                drop(slot);
            });
        }
        lookups.insert(key(image), Lookup { started: now, result: receiver.clone() });
        Some(receiver)
    }
}

#[async_trait]
impl ImportInspector for RegistryImports {
    fn cached(&self, image: PodImage<'_>) -> Option<MissingImports> {
        let lookups = self.lookups.lock();
        let lookup = lookups.get(&key(image)).filter(|lookup| lookup.is_fresh(self.seam.moment()))?;
        lookup.result.borrow().as_ref().map(|(_, imports)| imports.missing())
    }

    async fn inspect(&self, image: PodImage<'_>, on_node: bool, pull_secrets: Vec<Vec<u8>>) {
        let Some(mut result) = self.start_lookup(image, on_node, pull_secrets) else { return };
        if result.wait_for(Option::is_some).await.is_err() {
            tracing::debug!(image = image.reference, "image lookup ended without a result");
        }
    }
}

/// The key is unique, because names of namespaces have no slash.
fn key(image: PodImage<'_>) -> String {
    format!("{}/{}", image.namespace, image.reference)
}

async fn inspect_image(client: &Client, reference: &str, pull_secrets: &[Vec<u8>]) -> ImageImports {
    // The node reports the error in the reference.
    let Ok(parsed) = reference.parse::<Reference>() else { return ImageImports::Unknown };
    let configs = pull_secrets.iter().filter_map(|text| DockerConfig::parse(text).ok());
    let credentials = configs.filter_map(|config| config.credentials(&parsed)).next();
    let lookup = async {
        let image = client.remote_image(&parsed, credentials.as_ref())?;
        let manifest = image.manifest().await?;
        if detect(&manifest, &ImageConfig::default()) == Ok(ManifestKind::Spin) {
            return spin_imports(&image, &manifest).await;
        }
        let artifact_config = if manifest.config.media_type == media::WASM_CONFIG {
            artifact_from_config(&image.blob(&manifest.config).await?)
        } else {
            None
        };
        Ok::<_, PullError>(match (artifact_config, wasm_layer(&manifest)) {
            (Some(artifact), Some(layer)) if !wasm::missing_imports(&artifact).is_empty() => {
                let imports = wasm::leading_imports(&image.blob_start(&layer, ARTIFACT_START).await?);
                missing_imports(&wasm::Artifact { imports, ..artifact })
            }
            (Some(_), _) => ImageImports::Wasm(MissingImports::default()),
            (None, Some(layer)) if layer.size <= ARTIFACT_MAX => wasm::inspect(&image.blob(&layer).await?)
                .map_or(ImageImports::Unknown, |artifact| missing_imports(&artifact)),
            (None, Some(_)) => ImageImports::Wasm(MissingImports::default()),
            (None, None) => ImageImports::NotWasm,
        })
    };
    lookup.await.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot look up the imports of an image; leaving the check to its node");
        ImageImports::Unknown
    })
}

/// Reads the imports of a component from the config of its artifact.
fn artifact_from_config(config: &[u8]) -> Option<wasm::Artifact> {
    let component = serde_json::from_slice::<WasmConfig>(config).ok()?.component?;
    let imports = component.imports;
    let exports = component.exports;
    Some(wasm::Artifact { form: BinaryFormat::Component, entry: EntryPoint::Reactor, imports, exports })
}

/// Finds the missing imports of a Spin application's components, as far as they fit into [`ARTIFACT_MAX`] together.
async fn spin_imports(image: &RemoteImage, manifest: &Manifest) -> Result<ImageImports, PullError> {
    let mut missing = BTreeSet::new();
    let mut budget = ARTIFACT_MAX;
    for layer in manifest.layers.iter().filter(|layer| layer.media_type == spin::artifact::WASM_LAYER) {
        let Some(rest) = budget.checked_sub(layer.size) else { continue };
        budget = rest;
        if let Ok(artifact) = wasm::inspect(&image.blob(layer).await?) {
            missing.extend(wasm::missing_imports(&artifact).into_iter().map(|import| import.name));
        }
    }
    Ok(ImageImports::Wasm(missing.into_iter().collect()))
}

fn wasm_layer(manifest: &Manifest) -> Option<Descriptor> {
    match detect(manifest, &ImageConfig::default()) {
        Ok(ManifestKind::Artifact(layer)) => Some(layer),
        Ok(ManifestKind::Spin | ManifestKind::WasmImage | ManifestKind::Image) | Err(_) => None,
    }
}

fn missing_imports(artifact: &wasm::Artifact) -> ImageImports {
    ImageImports::Wasm(wasm::missing_imports(artifact).into_iter().map(|import| import.name).collect())
}
