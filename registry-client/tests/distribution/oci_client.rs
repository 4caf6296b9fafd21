//! Uses the built-in registry, and reads what Bireme writes, with an independent client: `oci-client`, which Spin uses.

use std::collections::BTreeMap;
use std::io::Read;

use oci_distribution::client::{ClientConfig, ClientProtocol, Config, ImageLayer};
use oci_distribution::errors::{OciDistributionError, OciErrorCode};
use oci_distribution::manifest::{OciDescriptor, OciImageManifest};
use oci_distribution::secrets::RegistryAuth;
use oci_distribution::{Client, Reference};
use registry_client::archive::{self, ExportedImage};
use registry_client::image_builder::{WasmComponent, wasm_artifact};
use registry_client::serve::{Access, Rights};
use registry_client::{BlobStore, Digest};
use serde_json::{Value, json};

use crate::{CONFIG, INDEX, MANIFEST, TestRegistry, serve};

const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
const ANONYMOUS: &RegistryAuth = &RegistryAuth::Anonymous;
/// The preamble of a component.
const COMPONENT: &[u8] = b"\0asm\x0d\0\x01\0";

/// Creates a client. It keeps the first credentials that it is given.
fn client(server: &TestRegistry, use_monolithic_push: bool) -> Client {
    drop(crypto::provider().install_default());
    let address = server.registry.address();
    let config = ClientConfig {
        protocol: ClientProtocol::Http,
        use_monolithic_push,
        // The client ignores the environment's proxy only if it is given another one.
        http_proxy: Some(format!("http://{address}")),
        no_proxy: Some(address.ip().to_string()),
        ..ClientConfig::default()
    };
    config.try_into().unwrap()
}

fn reference(server: &TestRegistry, name: &str) -> Reference {
    format!("{}/{name}", server.registry.address()).parse().unwrap()
}

fn layer(content: Vec<u8>) -> ImageLayer {
    ImageLayer::new(content, LAYER.into(), None)
}

fn config() -> Config {
    Config::new("{}", CONFIG.into(), None)
}

#[test]
fn an_image_that_is_pushed_in_chunks_or_whole_is_pulled_and_listed() {
    let server = serve(|_| {});
    server.tasks.block_on(async {
        for (name, is_monolithic) in [("team/app:chunks", false), ("team/app:whole", true)] {
            let (client, image) = (client(&server, is_monolithic), reference(&server, name));
            // Longer than the client's chunk of 4 MiB.
            let layers = [layer(vec![u8::from(is_monolithic); 5 << 20])];
            client.push(&image, &layers, config(), ANONYMOUS, None).await.unwrap();

            let pulled = client.pull(&image, ANONYMOUS, vec![LAYER]).await.unwrap();
            assert!(pulled.layers == layers, "{name} has other layers");
            assert_eq!(pulled.config.data, "{}");
            assert_eq!(client.fetch_manifest_digest(&image, ANONYMOUS).await.ok(), pulled.digest);
        }

        let (client, image) = (client(&server, false), reference(&server, "team/app"));
        assert_eq!(client.list_tags(&image, ANONYMOUS, None, None).await.unwrap().tags, ["chunks", "whole"]);
        assert_eq!(client.catalog(&image, ANONYMOUS, None, None).await.unwrap().repositories, ["team/app"]);

        let missing = client.pull_manifest(&reference(&server, "team/app:missing"), ANONYMOUS).await.unwrap_err();
        let OciDistributionError::RegistryError { envelope, .. } = missing else { panic!("{missing}") };
        assert_eq!(envelope.errors[0].code, OciErrorCode::ManifestUnknown);
        assert!(envelope.errors[0].message.contains("missing"), "{envelope}");
    });
}

#[test]
fn a_push_needs_the_password_with_either_scheme() {
    let users = format!("ci:{}", bcrypt::hash("open sesame", 4).unwrap());
    let login = |password: &str| RegistryAuth::Basic("ci".into(), password.into());
    // The registry asks for a password in the first case, and for a token in the second.
    for anonymous in [Rights::Nothing, Rights::Pull] {
        let server = serve(|config| config.access = Access::from_htpasswd(&users, None, anonymous).unwrap());
        let (image, layers) = (reference(&server, "app:1"), [layer(b"content".to_vec())]);
        server.tasks.block_on(async {
            for (auth, is_accepted) in [(ANONYMOUS, false), (&login("wrong"), false), (&login("open sesame"), true)] {
                let pushed = client(&server, false).push(&image, &layers, config(), auth, None).await;
                assert_eq!(pushed.is_ok(), is_accepted, "{anonymous:?}, {auth:?}: {:?}", pushed.err());
            }
            let pulled = client(&server, false).pull(&image, ANONYMOUS, vec![LAYER]).await;
            assert_eq!(pulled.is_ok(), anonymous == Rights::Pull);
        });
    }
}

#[test]
fn referrers_are_listed_even_if_an_annotation_is_null() {
    let server = serve(|_| {});
    let (client, signature) = (client(&server, false), reference(&server, "app:signature"));
    let subject = Digest::of(b"image");
    let layers = [layer(b"signed".to_vec())];
    let mut manifest = json!(OciImageManifest {
        subject: Some(OciDescriptor { digest: subject.to_string(), size: 5, ..OciDescriptor::default() }),
        artifact_type: Some("signature/x".into()),
        ..OciImageManifest::build(&layers, &config(), None)
    });
    manifest["annotations"] = json!({"by": "ci", "note": null});
    let manifest = manifest.to_string().into_bytes();

    let index = server.tasks.block_on(async {
        client.push(&signature, &layers, config(), ANONYMOUS, None).await.unwrap();
        client.push_manifest_raw(&signature, manifest.clone(), MANIFEST.parse().unwrap()).await.unwrap();
        client.pull_referrers(&reference(&server, &format!("app@{subject}")), Some("signature/x")).await.unwrap()
    });
    let [entry] = &index.manifests[..] else { panic!("{index}") };
    assert_eq!((&*entry.digest, &*entry.media_type), (Digest::of(&manifest).as_str(), MANIFEST));
    assert_eq!(usize::try_from(entry.size), Ok(manifest.len()));
    assert_eq!(entry.annotations, Some(BTreeMap::from([("by".into(), "ci".into()), ("note".into(), String::new())])));
}

/// Builds and pushes the artifact with the functions that `bireme wasm push` calls.
#[test]
fn a_pushed_component_is_read_as_a_wasm_artifact() {
    let server = serve(|_| {});
    let (client, image) = (client(&server, false), reference(&server, "hello:1"));
    let blobs = BlobStore::open(&server.folder.path().join("author")).unwrap();
    let component = WasmComponent { exports: vec!["wasi:cli/run@0.2.0".into()], imports: Vec::new() };
    let digest = wasm_artifact(&blobs, COMPONENT, Some(component)).unwrap();

    let pulled = server.tasks.block_on(async {
        let bireme = registry_client::Client::new(registry_client::ClientConfig::default());
        bireme.push(&image.whole().parse().unwrap(), None, &blobs, &digest, None).await.unwrap();
        client.pull(&image, ANONYMOUS, vec!["application/wasm"]).await.unwrap()
    });
    assert_eq!(pulled.digest.as_deref(), Some(digest.as_str()));
    assert_eq!(pulled.layers, [ImageLayer::new(COMPONENT, "application/wasm".into(), None)]);
    assert_eq!(pulled.config.media_type, "application/vnd.wasm.config.v0+json");
    let config: Value = serde_json::from_slice(&pulled.config.data).unwrap();
    assert_eq!((&config["os"], &config["component"]["exports"]), (&json!("wasip2"), &json!(["wasi:cli/run@0.2.0"])));
}

/// Users may have recorded the checksum of an archive, so an upgrade of the library must not change these bytes.
#[test]
fn the_index_of_an_archive_keeps_its_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let blobs = BlobStore::open(folder.path()).unwrap();
    let digest = wasm_artifact(&blobs, COMPONENT, None).unwrap();
    let references = [Some("example.com/hello:1".parse().unwrap()), None];
    let images = references.map(|reference| ExportedImage { digest: digest.clone(), reference });
    let mut bytes = Vec::new();
    archive::write(&images, &blobs, &mut bytes).unwrap();

    let mut archive = tar::Archive::new(&bytes[..]);
    let mut files = archive.entries().unwrap().map(Result::unwrap);
    let mut index = String::new();
    files.find(|file| *file.path_bytes() == *b"index.json").unwrap().read_to_string(&mut index).unwrap();

    let names = r#""io.containerd.image.name":"example.com/hello:1","org.opencontainers.image.ref.name":"1""#;
    let size = blobs.read(&digest).unwrap().len();
    let entry = format!(r#""digest":"{digest}","mediaType":"{MANIFEST}","size":{size}"#);
    let entries = format!(r#"{{"annotations":{{{names}}},{entry}}},{{{entry}}}"#);
    assert_eq!(index, format!(r#"{{"manifests":[{entries}],"mediaType":"{INDEX}","schemaVersion":2}}"#));
}
