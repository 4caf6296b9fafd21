//! Packages the directory of a Spin application as an artifact.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use registry_client::download::download;
use registry_client::manifest::Manifest;
use registry_client::{BlobStore, Digest};
use runtime::images::spin_artifact::{SpinArtifact, SpinError};
use runtime::images::spin_package::{SpinPackage, into_component};
use spin::manifest::Source;

/// Maximum size of a downloaded component in bytes.
const MAX_DOWNLOAD: u64 = 512 << 20;

/// Maximum duration of its download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// Stores the artifact for the manifest in `file`. Returns the OCI manifest and its digest.
pub(in crate::wasm) fn package(file: &Path, blobs: &BlobStore) -> anyhow::Result<(Manifest, Digest)> {
    let (manifest, dir) = super::read_manifest(file)?;
    let mut package = SpinPackage::new(blobs);
    // The limit for a component is a setting of the node that runs it.
    let binaries = package.add_components(&manifest, &|source| Ok(load(source, &dir, blobs)?), u64::MAX)?;
    let mut sink = |media_type: &'static str, bytes: &[u8]| package.add(media_type, bytes).map(drop);
    let config = spin::artifact::package(&manifest, &|file| Some(dir.join(file)), &binaries, &mut sink)?;
    let manifest = package.finish(&config)?;

    // What a node would refuse is not pushed.
    SpinArtifact::read(&manifest, blobs, u64::MAX)?;
    let digest = blobs.put(&serde_json::to_vec(&manifest)?)?;
    Ok((manifest, digest))
}

/// Reads a binary as a component.
fn load(source: &Source, dir: &Path, blobs: &BlobStore) -> anyhow::Result<Vec<u8>> {
    let bytes = match source {
        Source::Path(path) => {
            let path = dir.join(path);
            std::fs::read(&path).with_context(|| format!("cannot read {}: run `bireme wasm build`", path.display()))?
        }
        Source::Url { url, digest } => {
            let digest: Digest = digest.parse().with_context(|| format!("{digest:?} is not a digest"))?;
            cached_download(url, &digest, blobs).with_context(|| format!("cannot download {url}"))?
        }
        Source::Package { package } => return Err(SpinError::PackageSource(package.clone()).into()),
    };
    into_component(bytes).map_err(anyhow::Error::from_boxed)
}

fn cached_download(url: &str, digest: &Digest, blobs: &BlobStore) -> anyhow::Result<Vec<u8>> {
    if !blobs.has(digest) {
        // The manifest is the user's own, so it may name any address.
        let download = async {
            tokio::time::timeout(DOWNLOAD_TIMEOUT, download(url, digest, MAX_DOWNLOAD, &|_| true, blobs)).await
        };
        crate::single_threaded_runtime()?.block_on(download)??;
    }
    Ok(blobs.read(digest)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_and_middleware_are_composed_and_isolated() {
        const HANDLER: &str = "wasi:http/handler@0.3.0";
        const MANIFEST: &str = r#"
            spin_manifest_version = 2
            application.name = "shop"
            [[trigger.http]]
            route = "/..."
            component = "cart"
            dependencies.middleware = [{ path = "auth.wasm", inherit_configuration = ["environment"] }]
            [component.cart]
            source = "cart.wasm"
            allowed_outbound_hosts = ["https://payments.example.org"]
            dependencies."shop:prices/tax" = { path = "prices.wasm" }
        "#;
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, imports: &[&str], export: &str| {
            let imports: Vec<_> =
                imports.iter().map(|it| format!(r#"(import "{it}" (instance (export "get" (func))))"#)).collect();
            let text = format!(r#"(component {} (export "{export}" (instance 0)))"#, imports.concat());
            std::fs::write(dir.path().join(name), wat::parse_str(text).unwrap()).unwrap();
        };
        write("cart.wasm", &["wasi:http/client@0.3.0", "shop:prices/tax"], HANDLER);
        write("prices.wasm", &["wasi:filesystem/preopens@0.3.0"], "shop:prices/tax");
        write("auth.wasm", &[HANDLER, "wasi:cli/environment@0.3.0", "spin:variables/variables@3.0.0"], HANDLER);
        std::fs::write(dir.path().join("spin.toml"), MANIFEST).unwrap();

        let blobs = BlobStore::open(&dir.path().join("blobs")).unwrap();
        let (manifest, _) = package(&dir.path().join("spin.toml"), &blobs).unwrap();
        let imports = SpinArtifact::read(&manifest, &blobs, u64::MAX).unwrap().interfaces().imports;
        assert_eq!(imports, ["wasi:cli/environment@0.3.0", "wasi:http/client@0.3.0"]);
    }

    #[test]
    fn an_unsupported_binary_is_refused_for_its_own_reason() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(&dir.path().join("blobs")).unwrap();
        let error = |text: &str| {
            std::fs::write(dir.path().join("app.wasm"), wat::parse_str(text).unwrap()).unwrap();
            format!("{:#}", load(&Source::Path("app.wasm".into()), dir.path(), &blobs).unwrap_err())
        };

        let candidate =
            error(r#"(component (instance $i) (export "wasi:http/handler@0.3.0-rc-2026-01-06" (instance $i)))"#);
        assert!(candidate.contains("release candidate") && !candidate.contains("Spin 1"), "{candidate}");
        let module = error(r#"(module (func (export "handle-http-request")))"#);
        assert!(module.starts_with("cannot convert the module") && module.contains("inbound-http"), "{module}");
    }
}
