//! Required signatures of plugins and images.

use api::json::{entries, items, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use registry_client::image_builder::{ImageFile, linux_image};
use registry_client::manifest::{ProcessConfig, host_architecture, media};
use registry_client::signature::{PublicKey, SignatureError};
use registry_client::{Client, ClientConfig, Digest, Reference};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};

use super::{apply, reviews_config_maps, wait_for_output};
use crate::docker;
use crate::node::cri;
use crate::support::cluster::Cluster;
use crate::support::images::{self, Images};
use crate::support::{BIREME, repository};

/// Attaches a signature of `signed` to the manifest `subject`, in the format of cosign 2.
fn sign(images: &Images, name: &str, key: &rcgen::KeyPair, subject: &Digest, signed: &Digest) {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &key.serialize_der(), &random).unwrap();
    let claims = json!({"type": "cosign container image signature", "image": {"docker-manifest-digest": signed}});
    let payload = json!({"critical": claims}).to_string();
    let signature = STANDARD.encode(key.sign(&random, payload.as_bytes()).unwrap());

    let put = |content: &str| images.blobs.put(content.as_bytes()).unwrap();
    let layer = json!({
        "mediaType": "application/vnd.dev.cosign.simplesigning.v1+json", "digest": put(&payload), "size": payload.len(),
        "annotations": {"dev.cosignproject.cosign/signature": signature},
    });
    let config = json!({"mediaType": media::CONFIG, "digest": put("{}"), "size": 2});
    let manifest = json!({"schemaVersion": 2, "mediaType": media::MANIFEST, "config": config, "layers": [layer]});
    images.publish_as(name, &format!("sha256-{}.sig", subject.hex()), &put(&manifest.to_string()));
}

/// Publishes an index with one manifest for this machine. Returns its reference and digest.
fn publish_index(images: &Images, name: &str, manifest: &Digest) -> (String, Digest) {
    let size = images.blobs.read(manifest).unwrap().len();
    let platform = json!({"os": "linux", "architecture": host_architecture()});
    let entry = json!({"mediaType": media::MANIFEST, "digest": manifest, "size": size, "platform": platform});
    let index = json!({"schemaVersion": 2, "mediaType": media::INDEX, "manifests": [entry]});
    let digest = images.blobs.put(index.to_string().as_bytes()).unwrap();
    (images.publish(name, &digest), digest)
}

/// Publishes an image of busybox that prints its name, and returns its digest.
fn publish_echo(images: &Images, name: &str) -> Digest {
    let shell = ImageFile { path: "bin/sh".into(), mode: 0o755, content: std::fs::read(images::BUSYBOX).unwrap() };
    let cmd = Some(vec!["/bin/sh".into(), "-c".into(), format!("echo {name}")]);
    let digest = linux_image(&images.blobs, &[shell], ProcessConfig { cmd, ..ProcessConfig::default() }).unwrap();
    images.publish(name, &digest);
    digest
}

/// Restarts a cluster with other settings in place of those that an earlier call has added.
fn reconfigure(cluster: &mut Cluster, settings: &str) {
    const MARK: &str = "# added\n";
    cluster.stop();
    let file = cluster.folder().join("up.yaml");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("{}{MARK}{settings}", text.split(MARK).next().unwrap())).unwrap();
    cluster.restart();
}

const AFTER_KEY_ROTATION: &str = r#"
refused 'a signature is required' docker run --rm "$R/signed:1"
is open/app docker start --attach open
"#;

#[test]
fn signatures_are_required_on_every_path_to_a_container() {
    let mut cluster = docker::start(|folder| format!("cri: {{listen: {}/cri.sock}}\n", folder.display()));
    let (images, key) = (Images::serve(), rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    let [early, _, _, signed, mirrored, in_signed_index, in_unsigned_index] =
        ["early", "unsigned", "open/app", "signed", "mirrored", "signed-index", "unsigned-index"]
            .map(|name| publish_echo(&images, name));
    let (_, index) = publish_index(&images, "signed-index", &in_signed_index);
    publish_index(&images, "unsigned-index", &in_unsigned_index);
    for (name, digest) in
        [("signed", signed), ("mirrored", mirrored), ("signed-index", index), ("unsigned-index", in_unsigned_index)]
    {
        sign(&images, name, &key, &digest, &digest);
    }

    let (registry, key_file) = (images.address(), cluster.folder().join("cosign.pub"));
    let variables = [("R", registry.as_str()), ("EARLY", early.as_str())];
    docker::run(&mut cluster, "docker create --name early $R/early:1", &variables);

    let rules = json!({"*": {"keyFiles": [key_file]}, format!("{registry}/open"): {"allowUnsigned": true}});
    // Nothing listens on port 1 in the test's network namespace.
    let mirrors = json!({"127.0.0.1:1": {"mirrors": [format!("http://{registry}")]}});
    let settings = format!("signatures: {{images: {rules}}}\nregistries: {mirrors}\n");
    std::fs::write(&key_file, key.public_key_pem()).unwrap();
    reconfigure(&mut cluster, &settings);
    docker::run(&mut cluster, ". $SCENARIOS/signatures.sh", &variables);

    let mut client = cri::client::Client::connect(&cluster.folder().join("cri.sock"));
    let pull = json!({"image": {"image": format!("{registry}/unsigned:1")}});
    client.expect_failure("ImageService/PullImage", pull, "UNKNOWN", "no trusted key has signed");
    let pod = client.run_pod(&json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "linux": {}}));
    let create = json!({"pod_sandbox_id": pod, "config": {"metadata": {"name": "c"}, "image": {"image": early}}});
    client.expect_failure("RuntimeService/CreateContainer", create, "UNKNOWN", "a signature is required");
    client.remove_pod(&pod);

    std::fs::write(&key_file, rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().public_key_pem())
        .unwrap();
    reconfigure(&mut cluster, &settings);
    docker::run(&mut cluster, AFTER_KEY_ROTATION, &variables);
}

#[test]
fn only_what_a_trusted_key_has_signed_is_run() {
    let images = Images::serve();
    let [trusted, foreign] = [(); 2].map(|()| rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    let cluster = Cluster::configured(|folder| {
        let file = folder.join("cosign.pub");
        std::fs::write(&file, trusted.public_key_pem()).unwrap();
        let rules = json!({"*": {"keyFiles": [file]}});
        format!("signatures: {}\n", json!({"images": rules, "plugins": rules}))
    });
    let kubectl = cluster.kubectl();
    let publish = |fixture: &str| {
        let digest = images::guest(&images.blobs, fixture);
        sign(&images, &format!("foreign/{fixture}"), &foreign, &digest, &digest);
        sign(&images, &format!("copied/{fixture}"), &trusted, &digest, &Digest::of(b"another image"));
        sign(&images, &format!("signed/{fixture}"), &trusted, &digest, &digest);
        ["unsigned", "foreign", "copied", "signed"].map(|kind| images.publish(&format!("{kind}/{fixture}"), &digest))
    };
    let run = |name: &str, image: &str, policy: &str, wanted: &str| {
        let (image, policy) = (format!("--image={image}"), format!("--image-pull-policy={policy}"));
        kubectl.ok(&["run", name, &image, &policy, "--restart=Never"]);
        wait_for_output(&kubectl, &["describe", "pod", name], wanted);
    };
    wait_for_output(&kubectl, &["get", "serviceaccounts"], "default");

    let [untrusted @ .., signed] = publish("hello-cli");
    for (number, image) in untrusted.iter().enumerate() {
        run(&format!("untrusted-{number}"), image, "IfNotPresent", "no trusted key has signed");
    }
    run("signed", &signed, "IfNotPresent", "Succeeded");
    // The node remembers the signature.
    run("present", &signed, "Never", "Succeeded");

    let mut import = std::process::Command::new(BIREME);
    import.args(["image", "import", "--name", "imported:1"]).arg(repository("samples/fixtures/hello-module.wasm"));
    let imported = import.env("KUBECONFIG", cluster.kubeconfig()).output().unwrap();
    assert!(imported.status.success(), "{imported:?}");
    run("imported", "imported:1", "Never", "ErrImageNeverPull");

    let [untrusted @ .., signed] = publish("plugin-admission");
    // The status of a Plugin names a manifest, so a signature of the index alone does not count.
    let (indexed, index) = publish_index(&images, "indexed", &images::guest(&images.blobs, "plugin-admission"));
    sign(&images, "indexed", &trusted, &index, &index);
    for artifact in untrusted.into_iter().chain([indexed]) {
        let outcome = apply(&kubectl, "labels", &reviews_config_maps(&artifact));
        assert!(
            outcome.starts_with("False ") && outcome.contains("no trusted key has signed"),
            "{artifact}: {outcome}"
        );
    }
    assert_eq!(apply(&kubectl, "labels", &reviews_config_maps(&signed)), "True ");
}

/// `cosign.json` has what cosign 3.0.4 pushed for `sign`, `sign --new-bundle-format=false` and `attest`.
#[test]
fn the_signatures_of_the_real_cosign_are_verified() {
    let recorded: Value = serde_json::from_str(include_str!("cosign.json")).unwrap();
    let trusted = PublicKey::from_pem(text(&recorded, "/key")).unwrap();
    let foreign =
        PublicKey::from_pem(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().public_key_pem())
            .unwrap();
    let (images, tasks) = (Images::serve(), tokio::runtime::Runtime::new().unwrap());
    let put = |content: &Value| images.blobs.put(content.as_str().unwrap().as_bytes()).unwrap();
    // Another test may have installed it.
    drop(crypto::provider().install_default());
    let client = Client::new(ClientConfig::default());

    for (name, repository) in entries(&recorded, "/repositories") {
        for blob in items(repository, "/blobs") {
            put(blob);
        }
        let (image, signature) = (put(&repository["image"]), put(&repository["signature"]));
        let reference: Reference = images.publish(name, &image).parse().unwrap();
        // Bundles are published as for a registry without the referrers API.
        let size = text(repository, "/signature").len();
        let entry = json!({"mediaType": media::MANIFEST, "digest": signature, "size": size});
        let index = json!({"schemaVersion": 2, "mediaType": media::INDEX, "manifests": [entry]});
        match name {
            "legacy" => images.publish_as(name, &format!("sha256-{}.sig", image.hex()), &signature),
            _ => images.publish_as(name, &format!("sha256-{}", image.hex()), &put(&index.to_string().into())),
        };

        let verify = |keys: &[PublicKey]| match tasks.block_on(client.verify_signature(&reference, None, keys)) {
            Ok(verified) => Some((verified.digest, verified.key)),
            Err(SignatureError::Unsigned { .. }) => None,
            Err(error) => panic!("{name}: {error:?}"),
        };
        let expected = (name != "attested").then(|| (image, trusted.fingerprint()));
        assert_eq!(verify(&[foreign.clone(), trusted.clone()]), expected, "{name}");
        assert_eq!(verify(std::slice::from_ref(&foreign)), None, "{name}");
    }
}
