//! Pulls from Debian's registry: open, with authentication, with a private certificate, and over a faulty connection. Also
//! images of skopeo and umoci, and garbage collection with a threshold of zero.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, OnceLock};

use crate::support::cluster::Cluster;
use crate::support::debian_registry::{DebianRegistry, PASSWORD, USER};
use crate::support::faulty_proxy::{FaultyProxy, Handling};
use crate::support::fixture::Shared;
use crate::support::images;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, field, wait_for_field};
use crate::support::tarball::{Entry, image_of};
use crate::support::token_server::{IDENTITY, TokenServer};
use crate::support::wait::{self, LIMIT};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use registry_client::hosts::ClientConfig;
use registry_client::{BlobStore, Client, Credentials, Digest, PullError, PulledImage};

const NEVER: &str = "restartPolicy: Never";
const WAITING: &str = ".status.containerStatuses[0].state.waiting";

/// A cluster and its registries.
#[derive(Debug)]
struct Fixture {
    // Dropped before the registries that it pulls from.
    cluster: Cluster,
    open: DebianRegistry,
    closed: DebianRegistry,
    private: DebianRegistry,
    blobs: BlobStore,
    busybox: Digest,
    _folder: tempfile::TempDir,
}

fn fixture() -> Arc<Fixture> {
    static FIXTURE: Shared<Fixture> = Shared::new();
    FIXTURE.get(|| {
        let folder = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(folder.path()).unwrap();
        let busybox = images::busybox(&blobs);
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let (certificate, key) = (identity.cert.pem(), identity.signing_key.serialize_pem());
        let private = DebianRegistry::private(&certificate, &key);
        let (open, closed) = (DebianRegistry::open(), DebianRegistry::closed());
        let cluster = Cluster::configured(|folder| {
            let write = |name: &str, text: &str| {
                std::fs::write(folder.join(name), text).unwrap();
                folder.join(name).display().to_string()
            };
            let (cert, key) = (write("cert.pem", &certificate), write("key.pem", &key));
            let providers = write("providers.yaml", &provider_config(&closed));
            write_provider(&folder.join("knows"), "CredentialProviderRequest", &closed);
            write_provider(&folder.join("exchanges"), r#""serviceAccountToken":"ey.*{"role":"reader"}"#, &closed);
            let k3s = write("registries.yaml", &k3s_registries(&open, &closed));
            format!(
                "node:\n  imageGCHighThresholdPercent: 0\n  imageMinimumGCAge: 0s\n  maxParallelImagePulls: 3\n  \
                 imageCredentialProviderConfig: {providers}\n  imageCredentialProviderBinDir: {}\n\
                 registriesFile: {k3s}\n\
                 registries:\n  '127.0.0.1:1': {{mirrors: ['http://127.0.0.1:2', 'http://{}']}}\n  \
                 '{}': {{caFile: {cert}, certFile: {cert}, keyFile: {key}}}\n",
                folder.display(),
                open.address,
                private.address,
            )
        });
        Fixture { cluster, open, closed, private, blobs, busybox, _folder: folder }
    })
}

/// A file from a Windows editor that makes the closed registry a mirror of the open one, under names that no other test uses.
fn k3s_registries(open: &DebianRegistry, closed: &DebianRegistry) -> String {
    let [registry, mirror] = [open, closed].map(|host| format!("localhost:{}", host.address.port()));
    format!(
        "\u{feff}mirrors:\r\n  '{registry}':\r\n    endpoint: ['{mirror}/v2/project']\r\n    rewrite: {{'^old/(.*)': new/$1}}\r\n\
         configs:\r\n  '{mirror}':\r\n    auth: {{username: '{USER}', password: '{PASSWORD}'}}\r\n"
    )
}

/// Configuration of credential providers for the repositories below `provided/` and `federated/` of the closed registry.
fn provider_config(closed: &DebianRegistry) -> String {
    let provider = |name: &str, path: &str| {
        format!(
            "- name: {name}\n  apiVersion: credentialprovider.kubelet.k8s.io/v1\n  matchImages: ['{}/{path}']\n  \
             defaultCacheDuration: 1h\n",
            closed.address
        )
    };
    format!(
        "apiVersion: kubelet.config.k8s.io/v1\nkind: CredentialProviderConfig\nproviders:\n{}{}  \
         tokenAttributes: {{serviceAccountTokenAudience: registry, cacheType: ServiceAccount, requireServiceAccount: true, \
         optionalServiceAccountAnnotationKeys: [role]}}\n",
        provider("knows", "provided"),
        provider("exchanges", "federated"),
    )
}

/// Writes the program of a credential provider that answers the requests that match a pattern.
fn write_provider(program: &Path, pattern: &str, closed: &DebianRegistry) {
    let auth = format!(r#"{{"{}":{{"username":"{USER}","password":"{PASSWORD}"}}}}"#, closed.address);
    let script = format!(
        "#!/bin/sh\ngrep -q '{pattern}' || exit 1\necho '{{\"apiVersion\":\
         \"credentialprovider.kubelet.k8s.io/v1\",\"kind\":\"CredentialProviderResponse\",\"cacheKeyType\":\"Image\",\
         \"auth\":{auth}}}'\n"
    );
    std::fs::write(program, script).unwrap();
    assert!(Command::new("chmod").arg("755").arg(program).status().unwrap().success());
}

impl Fixture {
    /// Creates a namespace and returns a kubectl for it.
    fn namespace(&self, name: &str) -> Kubectl {
        let kubectl = Kubectl { namespace: name.into(), ..self.cluster.kubectl() };
        objects::create(&kubectl, &format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {name}}}}}"));
        kubectl
    }

    fn create(&self, kubectl: &Kubectl, pod: &str, image: &str, container: &str, fields: &[&str]) {
        let container = format!("{{name: main, image: '{image}', {container}}}");
        objects::create(kubectl, &objects::pod(pod, &[&container], fields));
    }

    /// Runs a shell script in an image to its end, and returns its log.
    #[track_caller]
    fn run(&self, kubectl: &Kubectl, pod: &str, image: &str, script: &str, field: &str) -> String {
        self.create(kubectl, pod, image, &format!("command: [/bin/sh, -c, '{script}']"), &[NEVER, field]);
        wait_for_field(&self.cluster, kubectl, &format!("pod/{pod}"), ".status.phase", "Succeeded");
        kubectl.ok(&["logs", pod])
    }

    /// Waits for an event of a pod that contains `words`.
    #[track_caller]
    fn wait_for_event(&self, kubectl: &Kubectl, pod: &str, words: &str) {
        let selector = format!("involvedObject.name={pod}");
        let mut events = String::new();
        let found = wait::poll(LIMIT, || {
            events =
                kubectl.ok(&["get", "events", "--field-selector", &selector, "-o", "custom-columns=:reason,:message"]);
            events.contains(words).then_some(())
        });
        assert!(found.is_some(), "no event contains {words:?}:\n{events}\n{}", self.cluster.logs());
    }
}

/// A pull secret of type `kubernetes.io/<kind>`.
fn secret(name: &str, kind: &str, registry: &str, password: &str) -> String {
    let auths = format!(r#"{{"{registry}":{{"username":"{USER}","password":"{password}"}}}}"#);
    let (key, text) = match kind {
        "dockercfg" => (".dockercfg", auths),
        _ => (".dockerconfigjson", format!(r#"{{"auths":{auths}}}"#)),
    };
    format!(
        "{{apiVersion: v1, kind: Secret, type: kubernetes.io/{kind}, metadata: {{name: {name}}}, \
         stringData: {{{key}: '{text}'}}}}"
    )
}

#[test]
fn a_private_image_is_only_for_pods_with_its_pull_secret() {
    let fixture = fixture();
    let (address, reference) =
        (fixture.closed.address.to_string(), fixture.closed.add_image("private/app", &fixture.blobs, &fixture.busybox));
    let owner = fixture.namespace("owner");
    objects::create(&owner, &secret("wrong", "dockerconfigjson", &format!("{address}/private"), "wrong"));
    objects::create(&owner, &secret("right", "dockercfg", &address, PASSWORD));
    let secrets = "imagePullSecrets: [{name: absent}, {name: wrong}, {name: right}]";
    fixture.create(&owner, "first", &reference, "command: [/bin/busybox, sleep, '1000']", &[secrets]);
    wait_for_field(&fixture.cluster, &owner, "pod/first", ".status.phase", "Running");
    fixture.wait_for_event(&owner, "first", &format!("Successfully pulled image \"{reference}\""));

    let stranger = fixture.namespace("stranger");
    fixture.create(&stranger, "asks", &reference, "imagePullPolicy: IfNotPresent", &[]);
    wait_for_field(&fixture.cluster, &stranger, "pod/asks", &format!("{WAITING}.reason"), "ImagePullBackOff");
    let message = field(&stranger, "pod/asks", &format!("{WAITING}.message"));
    assert!(message.contains("it requires a user name and a password, and none were given"), "{message}");
    fixture.create(&stranger, "never", &reference, "imagePullPolicy: Never", &[]);
    wait_for_field(&fixture.cluster, &stranger, "pod/never", &format!("{WAITING}.reason"), "ErrImageNeverPull");

    objects::create(&stranger, &secret("same", "dockerconfigjson", &address, PASSWORD));
    fixture.run(&stranger, "knows", &reference, "true", "imagePullSecrets: [{name: same}]");
    fixture.wait_for_event(&stranger, "knows", "already present on machine and can be accessed by the pod");
}

#[test]
fn a_credential_provider_of_the_node_is_used() {
    let fixture = fixture();
    let reference = fixture.closed.add_image("provided/app", &fixture.blobs, &fixture.busybox);
    let kubectl = fixture.namespace("provided");
    assert_eq!(fixture.run(&kubectl, "provided", &reference, "echo in", ""), "in\n");
}

#[test]
fn an_image_that_was_pulled_with_a_token_is_only_for_that_service_account() {
    let fixture = fixture();
    let reference = fixture.closed.add_image("federated/app", &fixture.blobs, &fixture.busybox);
    let kubectl = fixture.namespace("federated");
    let metadata = "{name: reader, annotations: {role: reader, unlisted: secret}}";
    objects::create(&kubectl, &format!("{{apiVersion: v1, kind: ServiceAccount, metadata: {metadata}}}"));
    let account = "serviceAccountName: reader";

    let rule = "{apiGroups: [''], resources: [registry], verbs: [request-serviceaccounts-token-audience]}";
    let role = format!(
        "{{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {{name: tokens}}, rules: [{rule}]}}"
    );
    objects::create(&kubectl, &role);
    kubectl.ok(&["create", "rolebinding", "tokens", "--role=tokens", "--group=system:nodes"]);

    fixture.create(&kubectl, "first", &reference, "command: [/bin/busybox, sleep, '1000']", &[account]);
    wait_for_field(&fixture.cluster, &kubectl, "pod/first", ".status.phase", "Running");
    fixture.run(&kubectl, "second", &reference, "true", account);
    fixture.wait_for_event(&kubectl, "second", "already present on machine and can be accessed by the pod");

    fixture.create(&kubectl, "other", &reference, "imagePullPolicy: IfNotPresent", &[]);
    fixture.wait_for_event(&kubectl, "other", "it requires a user name and a password, and none were given");
    kubectl.ok(&["delete", "serviceaccount", "reader"]);
    kubectl.ok(&["create", "serviceaccount", "reader"]);
    fixture.create(&kubectl, "namesake", &reference, "imagePullPolicy: Never", &[account]);
    fixture.wait_for_event(&kubectl, "namesake", "does not have the proper credentials");
}

#[test]
fn mirrors_and_private_certificates_are_used() {
    let fixture = fixture();
    let kubectl = fixture.namespace("elsewhere");
    fixture.open.add_image("mirrored", &fixture.blobs, &fixture.busybox);
    assert_eq!(fixture.run(&kubectl, "mirrored", "127.0.0.1:1/mirrored:1", "echo in", ""), "in\n");
    fixture.closed.add_image("project/new/app", &fixture.blobs, &fixture.busybox);
    let rewritten = format!("localhost:{}/old/app:1", fixture.open.address.port());
    assert_eq!(fixture.run(&kubectl, "rewritten", &rewritten, "echo in", ""), "in\n");
    let private = fixture.private.add_image("private", &fixture.blobs, &fixture.busybox);
    assert_eq!(fixture.run(&kubectl, "private", &private, "echo in", ""), "in\n");
    fixture.create(&kubectl, "nowhere", "127.0.0.1:1/nowhere:1", "", &[]);
    fixture.wait_for_event(&kubectl, "nowhere", "Error: RegistryUnavailable");
    fixture.create(&kubectl, "nameless", "127.0.0.1:1/UPPER", "", &[]);
    wait_for_field(&fixture.cluster, &kubectl, "pod/nameless", &format!("{WAITING}.reason"), "InvalidImageName");
}

/// The registry is busy at first, and the connection breaks in the middle of a layer.
#[test]
fn an_image_of_two_pods_is_pulled_once_over_a_faulty_connection() {
    let fixture = fixture();
    let large =
        vec![Entry::file("large", &noise(1 << 20)), Entry::file("bin/sh", &std::fs::read(images::BUSYBOX).unwrap())];
    let image = image_of(&fixture.blobs, &[&large]);
    fixture.open.add_image("shared", &fixture.blobs, &image);
    let layer = layer(&fixture.blobs, &image);
    let both_pull = Arc::new(OnceLock::new());
    let (cut, gate) = (layer.clone(), Arc::clone(&both_pull));
    let proxy = FaultyProxy::start(fixture.open.address, move |line, before| match before {
        // The API server may send requests too.
        0..3 if line.contains("/manifests/") => Handling::Busy(429, 1),
        0 if line.contains(&cut) => {
            // Otherwise the second pod could find the image on the node.
            gate.wait();
            Handling::Cut(500_000)
        }
        _ => Handling::Forward,
    });
    let (kubectl, reference) = (fixture.namespace("shared"), format!("{}/shared:1", proxy.address));
    for pod in ["one", "two"] {
        fixture.create(&kubectl, pod, &reference, "command: [/bin/sh, -c, 'ls -l /large']", &[NEVER]);
    }
    for pod in ["one", "two"] {
        fixture.wait_for_event(&kubectl, pod, "Pulling image");
    }
    both_pull.set(()).unwrap();
    for pod in ["one", "two"] {
        wait_for_field(&fixture.cluster, &kubectl, &format!("pod/{pod}"), ".status.phase", "Succeeded");
        fixture.wait_for_event(&kubectl, pod, "Successfully pulled image");
    }
    let requests: Vec<String> = proxy.heads().into_iter().filter(|head| head.contains(&layer)).collect();
    assert_eq!(requests.len(), 2, "{requests:#?}");
    assert!(requests[1].contains("\r\nrange: bytes=500000-\r\n"), "{requests:#?}");
    // A later pull only asks whether the tag has moved, which registries do not count.
    let is_counted = |head: &&String| head.starts_with("get ") && head.contains("/manifests/");
    let counted = proxy.heads().iter().filter(is_counted).count();
    fixture.create(&kubectl, "later", &reference, "imagePullPolicy: Always, command: [/bin/sh, -c, 'true']", &[NEVER]);
    wait_for_field(&fixture.cluster, &kubectl, "pod/later", ".status.phase", "Succeeded");
    assert_eq!(proxy.heads().iter().filter(is_counted).count(), counted, "{:#?}", proxy.heads());
}

#[test]
fn replicas_wait_for_one_pull_while_other_images_are_pulled() {
    let fixture = fixture();
    fixture.closed.add_image("slow", &fixture.blobs, &fixture.busybox);
    let resume = Arc::new(OnceLock::new());
    let gate = Arc::clone(&resume);
    let proxy = FaultyProxy::start(fixture.closed.address, move |_, _| {
        gate.wait();
        Handling::Forward
    });
    let (kubectl, reference) = (fixture.namespace("replicas"), format!("{}/slow:1", proxy.address));
    objects::create(&kubectl, &secret("login", "dockerconfigjson", &proxy.address.to_string(), PASSWORD));
    let create = |pod: &str, field: &str| {
        fixture.create(&kubectl, pod, &reference, "command: [/bin/busybox, sleep, '1000']", &[field]);
        fixture.wait_for_event(&kubectl, pod, "Pulling image");
    };

    // As many as the node's `maxParallelImagePulls`.
    let replicas = ["one", "two", "three"];
    for pod in replicas {
        create(pod, "imagePullSecrets: [{name: login}]");
    }
    create("stranger", "");
    let other = fixture.open.add_image("beside-replicas", &fixture.blobs, &fixture.busybox);
    fixture.run(&kubectl, "other", &other, "true", "");

    resume.set(()).unwrap();
    for pod in replicas {
        wait_for_field(&fixture.cluster, &kubectl, &format!("pod/{pod}"), ".status.phase", "Running");
    }
    fixture.wait_for_event(&kubectl, "three", &format!("Successfully pulled image \"{reference}\" in 0s"));
    fixture.wait_for_event(&kubectl, "stranger", "it requires a user name and a password, and none were given");
}

/// Digest of an image's first layer.
fn layer(blobs: &BlobStore, image: &Digest) -> String {
    let manifest: serde_json::Value = serde_json::from_slice(&blobs.read(image).unwrap()).unwrap();
    manifest["layers"][0]["digest"].as_str().unwrap().to_owned()
}

/// Bytes that do not compress.
fn noise(length: usize) -> Vec<u8> {
    let mut state = 1_u32;
    let next = || {
        // A linear congruential generator (Numerical Recipes).
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    std::iter::repeat_with(next).take(length).collect()
}

#[test]
fn whiteouts_of_other_tools_work_in_user_namespaces() {
    let fixture = fixture();
    let (kubectl, folder) = (fixture.namespace("tools"), tempfile::tempdir().unwrap());
    let base = fixture.open.add_image("base", &fixture.blobs, &fixture.busybox);
    let layout = format!("{}/layout", folder.path().display());
    let files = |name: &str, files: &[&str]| {
        std::fs::create_dir(folder.path().join(name)).unwrap();
        files.iter().for_each(|file| std::fs::write(folder.path().join(name).join(file), *file).unwrap());
        folder.path().join(name).display().to_string()
    };
    let (old, new) = (files("old", &["kept", "gone"]), files("new", &["new"]));
    let run = |program: &str, arguments: &[&str]| -> String {
        let output =
            Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"));
        assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let image = format!("{layout}:made");
    run(
        "skopeo",
        &["--insecure-policy", "copy", "--src-tls-verify=false", &format!("docker://{base}"), &format!("oci:{image}")],
    );
    run("umoci", &["insert", "--image", &image, &old, "/opt/some"]);
    run("umoci", &["insert", "--image", &image, &old, "/opt/all"]);
    run("umoci", &["insert", "--image", &image, "--whiteout", "/opt/some/gone"]);
    run("umoci", &["insert", "--image", &image, "--opaque", &new, "/opt/all"]);
    let made = format!("{}/made:1", fixture.open.address);
    let zstd = ["--insecure-policy", "copy", "--dest-tls-verify=false", "--dest-compress-format=zstd"];
    run("skopeo", &[&zstd[..], &[&format!("oci:{image}"), &format!("docker://{made}")]].concat());
    let manifest = run("skopeo", &["inspect", "--raw", "--tls-verify=false", &format!("docker://{made}")]);
    assert!(manifest.contains("tar+zstd"), "{manifest}");
    let seen = fixture.run(&kubectl, "made", &made, "cd /opt; ls some all", "hostUsers: false");
    assert_eq!(seen, "all:\nnew\n\nsome:\nkept\n");
}

#[test]
fn unused_images_are_removed_and_used_ones_are_kept() {
    let fixture = fixture();
    let kubectl = fixture.namespace("room");
    let used = fixture.open.add_image("used", &fixture.blobs, &fixture.busybox);
    let idle = image_of(&fixture.blobs, &[&[Entry::file("bin/sh", &std::fs::read(images::BUSYBOX).unwrap())]]);
    let idle = fixture.open.add_image("idle", &fixture.blobs, &idle);
    let script = "command: [/bin/sh, -c, 'trap \"exit 0\" TERM; sleep 100000 & wait']";
    fixture.create(&kubectl, "used", &used, script, &[]);
    fixture.run(&kubectl, "idle", &idle, "true", "");
    wait_for_field(&fixture.cluster, &kubectl, "pod/used", ".status.phase", "Running");
    let names = || field(&kubectl, "node/node", ".status.images[*].names");
    assert!(wait::poll(LIMIT, || names().contains(&idle).then_some(())).is_some(), "{}", names());
    kubectl.ok(&["delete", "pod", "idle", objects::TIMEOUT]);
    assert!(wait::poll(LIMIT, || (!names().contains(&idle)).then_some(())).is_some(), "{}", names());
    assert!(names().contains(&used), "{}", names());
    let figures = kubectl.ok(&["get", "--raw", "/api/v1/nodes/node/proxy/metrics"]);
    assert!(figures.contains("kubelet_image_garbage_collected_total{reason=\"space\"}"), "{figures}");
    let reasons = kubectl.ok(&["get", "events", "--namespace=default", "-o", "custom-columns=:reason"]);
    assert!(reasons.contains("FreeDiskSpaceFailed"), "{reasons}");
    assert_eq!(fixture.run(&kubectl, "again", &idle, "echo back", ""), "back\n");
}

/// Pulls without a cluster, into a temporary store.
fn pull(reference: &str, credentials: Option<&Credentials>) -> Result<PulledImage, PullError> {
    pull_into(tempfile::tempdir().unwrap().path(), reference, credentials)
}

fn pull_into(folder: &Path, reference: &str, credentials: Option<&Credentials>) -> Result<PulledImage, PullError> {
    drop(crypto::provider().install_default());
    let (client, blobs) = (Client::new(ClientConfig::default()), Arc::new(BlobStore::open(folder).unwrap()));
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tasks.block_on(client.pull(&reference.parse().unwrap(), credentials, &blobs, None))
}

#[test]
fn a_pull_onto_a_full_disk_fails_and_leaves_no_files() {
    let fixture = fixture();
    let (image, folder) =
        (fixture.open.add_image("large", &fixture.blobs, &fixture.busybox), tempfile::tempdir().unwrap());
    let disk = folder.path();
    mount(Some("tmpfs"), disk, Some("tmpfs"), MsFlags::empty(), Some("size=256k")).unwrap();
    let result = pull_into(disk, &image, None).map_err(|error| error.to_string());
    let left = std::fs::read_dir(disk.join("partial")).unwrap().count();
    // A process that another test is starting may still have a file of the pull open.
    umount2(disk, MntFlags::MNT_DETACH).unwrap();
    assert_eq!(left, 0, "partial files are left");
    assert!(result.as_ref().is_err_and(|error| error.contains("bytes are needed and")), "{result:?}");
}

#[test]
fn credentials_are_not_sent_to_the_target_of_a_redirect() {
    let fixture = fixture();
    fixture.closed.add_image("redirected", &fixture.blobs, &fixture.busybox);
    fixture.open.add_image("redirected", &fixture.blobs, &fixture.busybox);
    let store = FaultyProxy::start(fixture.open.address, |_, _| Handling::Forward);
    let target = store.address;
    let proxy = FaultyProxy::start(fixture.closed.address, move |line, _| {
        if line.contains("/blobs/") { Handling::Redirect(target) } else { Handling::Forward }
    });
    let credentials = Credentials { username: USER.into(), password: PASSWORD.into() };
    pull(&format!("{}/redirected:1", proxy.address), Some(&credentials)).unwrap();
    assert!(proxy.heads().last().unwrap().contains("\r\nauthorization: basic "), "{:#?}", proxy.heads());
    assert_eq!(store.heads().len(), 2, "{:#?}", store.heads());
    assert!(store.heads().iter().all(|head| !head.contains("authorization")), "{:#?}", store.heads());
}

#[test]
fn incomplete_and_endless_responses_are_reported() {
    let fixture = fixture();
    fixture.open.add_image("hostile", &fixture.blobs, &fixture.busybox);
    let pull_error = |handling: Handling| {
        let proxy = FaultyProxy::start(fixture.open.address, move |line, _| {
            if line.contains("/blobs/") { handling } else { Handling::Forward }
        });
        pull(&format!("{}/hostile:1", proxy.address), None).unwrap_err().to_string()
    };
    assert!(
        pull_error(Handling::Endless).contains("bytes that its manifest says"),
        "{}",
        pull_error(Handling::Endless)
    );
    assert!(pull_error(Handling::Cut(0)).contains("after 0 of"), "{}", pull_error(Handling::Cut(0)));
    assert!(pull_error(Handling::Busy(503, 3600)).contains("503"), "{}", pull_error(Handling::Busy(503, 3600)));
}

#[test]
fn a_stalled_download_continues_at_its_offset() {
    let fixture = fixture();
    fixture.open.add_image("still", &fixture.blobs, &fixture.busybox);
    let layer = layer(&fixture.blobs, &fixture.busybox);
    let proxy = FaultyProxy::start(fixture.open.address, move |line, before| {
        if line.contains(&layer) && before == 0 { Handling::Stall(100) } else { Handling::Forward }
    });
    pull(&format!("{}/still:1", proxy.address), None).unwrap();
    let continues = |head: &String| head.contains("\r\nrange: bytes=100-\r\n");
    assert!(proxy.heads().iter().any(continues), "{:#?}", proxy.heads());
}

#[test]
fn token_authentication_takes_passwords_and_identity_tokens() {
    let (fixture, server) = (fixture(), TokenServer::start());
    let registry = DebianRegistry::with_tokens(&server.realm, &server.certificate);
    let reference = registry.add_image("team/app", &fixture.blobs, &fixture.busybox);
    let pull_as = |username: &str, password: &str| {
        pull(&reference, Some(&Credentials { username: username.into(), password: password.into() }))
    };
    pull_as(USER, PASSWORD).unwrap();
    // Docker stores an identity token with this user name.
    pull_as("<token>", IDENTITY).unwrap();
    for result in [pull_as(USER, "wrong"), pull_as("<token>", "wrong"), pull(&reference, None)] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("the registry refuses the credentials: 401"), "{error}");
    }
}
