//! Spin applications, from a directory to the pod that SpinKube's operator generates.

use std::fs;
use std::net::TcpListener;

use crate::support::fixture::fixture;
use crate::support::images::Images;
use crate::support::objects::{self, field, wait_for_field, wait_for_field_where};
use crate::support::tarball::{Entry, archive, image_above};
use crate::support::wasm_tool::WasmTool;
use crate::support::{http, repository};

const MANIFEST: &str = r#"
spin_manifest_version = 2
application = { name = "shop", version = "1.2.0" }
variables = { token = { required = true }, region = { default = "eu" } }
trigger.http = [
    { route = "/...", component = "web" },
    { route = "/users/:user_id/...", component = "users" },
    { route = { private = true }, component = "orders" },
    { route = "/admin", component = "admin" },
    { route = "/old", static_response = { status_code = 410, headers = { x-note = "moved" }, body = "gone" } },
]

[component.web]
source = "cases.wasm"
build.command = "cp \"$CASES\" cases.wasm"
environment.ROLE = "web"
variables.key = "{{ token }}@{{ region }}"
files = [{ source = "assets", destination = "/" }]
allowed_outbound_hosts = ["http://self", "http://orders.spin.internal", "http://127.0.0.1:*"]

[component.users]
source = "cases.wasm"

[component.orders]
source = "cases.wasm"
environment.ROLE = "orders"

[component.admin]
source = "cases.wasm"
"#;

/// Content of a file that is too large to be inline.
fn page() -> String {
    "page ".repeat(100)
}

/// Creates and builds the application. Returns its directory.
pub(super) fn create_application(tool: &WasmTool) -> String {
    let dir = tool.folder.path().join("shop");
    fs::create_dir_all(dir.join("assets/docs")).unwrap();
    fs::write(dir.join("spin.toml"), MANIFEST).unwrap();
    fs::write(dir.join("assets/small.txt"), "small").unwrap();
    fs::write(dir.join("assets/docs/page.txt"), page()).unwrap();

    let dir = dir.to_str().unwrap().to_owned();
    tool.ok(&["build", &dir]);
    dir
}

pub(super) fn tool() -> WasmTool {
    WasmTool::new().with("CASES", repository("samples/fixtures/spin-cases.wasm"))
}

/// Returns the body of a response, whether it is chunked or not.
pub(super) fn body(response: &str) -> String {
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    if head.contains("chunked") { body.split("\r\n").skip(1).step_by(2).collect() } else { body.to_owned() }
}

#[track_caller]
pub(super) fn check_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

/// Checks what is the same in a pod and on the command line.
fn check_application(address: &str, port: u16) {
    let get = |path: &str| body(&http::get(address, port, path));
    assert_eq!(get("/.well-known/spin/health"), "OK");
    assert_eq!(get("/.well-known/spin/info"), r#"{"name":"shop","version":"1.2.0"}"#);
    check_contains(&http::get(address, port, "/old"), &["HTTP/1.1 410", "x-note: moved", "gone"]);
    let expected = [
        "spin-full-url: http://web/users/7/posts?all\n",
        "spin-path-info: /posts\n",
        "spin-matched-route: /users/:user_id/...\n",
        "spin-component-route: /users/:user_id\n",
        "spin-path-match-user-id: 7\n",
    ];
    check_contains(&get("/users/7/posts?all"), &expected);

    let web = get("/");
    assert_eq!(web.lines().filter(|line| line.starts_with("env ")).collect::<Vec<_>>(), ["env ROLE=web"]);
    for (path, expected) in [
        ("/?config=key", "secret@eu"),
        ("/users/1?config=key", "unset"),
        ("/?read=/small.txt", "small"),
        ("/?read=/docs/page.txt", &page()),
        ("/?write=/new.txt", "read-only"),
        ("/?read=/runtime-config.toml", "unreadable"),
        ("/users/1?read=/small.txt", "unreadable"),
        ("/?get=self.alt/old", "gone"),
        ("/?get=:80/?get=self.alt/?read=/small.txt", "small"),
        ("/?get=users.spin.internal/", "denied"),
        ("/users/1?get=self.alt/old", "denied"),
        (&"/?get=self.alt".repeat(10), "loop"),
    ] {
        assert_eq!(get(path), expected, "{path}");
    }

    check_contains(
        &get("/?get=orders.spin.internal/7"),
        &["host: orders.spin.internal\n", "info: /7\n", "ROLE=orders"],
    );
    let forged = body(&http::get_host(address, port, "orders.spin.internal", "/"));
    assert!(forged.contains("ROLE=web") && !forged.contains("spin.internal"), "{forged}");
}

#[test]
fn a_directory_is_built_inspected_and_run() {
    let tool = tool();
    let dir = create_application(&tool);
    check_contains(&tool.ok(&["inspect", &dir]), &["http (private) -> orders", "token (required)"]);
    check_contains(&tool.fails(&["run", &dir]).1, &["SPIN_VARIABLE_TOKEN"]);

    let tool = tool.with("SPIN_VARIABLE_TOKEN", "secret");
    let server = tool.serve(&dir);
    let get = |path: &str| body(&http::get("127.0.0.1", server.port, path));
    check_application("127.0.0.1", server.port);
    assert_eq!(get(&format!("/?get=127.0.0.1:{}/old", server.port)), "gone");
    assert_eq!(get(&format!("/users/1?get=127.0.0.1:{}/old", server.port)), "denied");

    // More nested requests at once than the pool has instances.
    std::thread::scope(|threads| {
        for _ in 0..80 {
            threads.spawn(|| assert_eq!(get("/?get=self.alt/?get=self.alt/?read=/small.txt"), "small"));
        }
    });
}

#[test]
fn a_relative_url_of_wasi_0_3_reaches_the_application_if_that_is_granted() {
    let tool = WasmTool::new();
    let manifest = tool.folder.path().join("spin.toml");
    fs::copy(repository("samples/fixtures/relative-url.wasm"), manifest.with_file_name("web.wasm")).unwrap();
    let start = r#"
spin_manifest_version = 2
application.name = "relative"
trigger.http = [{ route = "/call", component = "web" }, { route = "/", static_response = { status_code = 410 } }]
component.web.source = "web.wasm"
"#;

    for (hosts, expected) in [("['http://self']", "HTTP/1.1 410"), ("[]", "HTTP/1.1 500")] {
        fs::write(&manifest, format!("{start}component.web.allowed_outbound_hosts = {hosts}")).unwrap();
        let server = tool.serve(manifest.to_str().unwrap());
        check_contains(&http::get("127.0.0.1", server.port, "/call"), &[expected]);
    }
}

#[test]
fn a_download_must_match_its_digest() {
    let tool = WasmTool::new().with("no_proxy", "127.0.0.1");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!("{{ url = 'http://{}/a.wasm', digest = 'sha256:{:064}' }}", listener.local_addr().unwrap(), 0);
    let manifest = tool.folder.path().join("spin.toml");
    fs::write(&manifest, MANIFEST.replace("\"cases.wasm\"", &source)).unwrap();
    std::thread::spawn(move || {
        use std::io::{BufRead, BufReader, Write};
        let (mut stream, _) = listener.accept().unwrap();
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nother").unwrap();
    });

    check_contains(&tool.fails(&["inspect", manifest.to_str().unwrap()]).1, &["does not have the digest sha256:000"]);
}

/// A pod as SpinKube's operator generates it, and its Secret.
fn spinkube_pod(name: &str, image: &str, runtime_config: &str) -> [String; 2] {
    let secret = format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: {name}}}\n\
         stringData: {{runtime-config.toml: {runtime_config:?}, ca-certificates.crt: ''}}\n"
    );
    let pod = format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  runtimeClassName: wasmtime-spin-v2
  terminationGracePeriodSeconds: 1
  containers:
  - name: app
    image: '{image}'
    command: [/]
    ports: [{{name: http-app, containerPort: 80}}]
    readinessProbe: {{httpGet: {{path: /.well-known/spin/health, port: 80}}, periodSeconds: 1}}
    env:
    - {{name: APP_TOKEN, value: secret}}
    - {{name: SPIN_HTTP_LISTEN_ADDR, value: '0.0.0.0:80'}}
    - {{name: SPIN_MAX_INSTANCE_MEMORY, value: '8388608'}}
    - {{name: SPIN_COMPONENTS_TO_RETAIN, value: 'web,users,orders'}}
    volumeMounts:
    - {{name: files, readOnly: true, mountPath: /runtime-config.toml, subPath: runtime-config.toml}}
    - {{name: files, readOnly: true, mountPath: /etc/ssl/certs/ca-certificates.crt, subPath: ca-certificates.crt}}
  volumes: [{{name: files, secret: {{secretName: {name}, optional: true}}}}]
"
    );
    [secret, pod]
}

#[test]
fn the_pod_of_spinkube_runs_unchanged() {
    let (tool, registry) = (tool(), Images::accepting_pushes());
    let image = tool.ok(&["push", &create_application(&tool), &format!("{}/shop:1", registry.address())]);
    let image = image.trim();
    check_contains(&tool.ok(&["inspect", image]), &["Spin application", "http /admin -> admin"]);

    let fixture = fixture();
    let cluster = &fixture.cluster;
    let kubectl = cluster.kubectl().in_new_namespace("wasm-spin");
    let class = "apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: wasmtime-spin-v2}\nhandler: spin\n";
    let shop = spinkube_pod("shop", image, "[[config_provider]]\ntype = 'env'\nprefix = 'APP'");
    let blocked = spinkube_pod("blocked", image, "outbound_networking.block_networks = ['private']");
    objects::create(&kubectl, class);
    shop.iter().chain(&blocked).for_each(|manifest| objects::create(&kubectl, manifest));

    wait_for_field(cluster, &kubectl, "pod/shop", ".status.containerStatuses[0].ready", "true");
    let address = field(&kubectl, "pod/shop", ".status.podIP");
    let get = |path: &str| body(&http::get(&address, 80, path));
    check_application(&address, 80);
    check_contains(&get("/admin"), &["ROLE=web"]);
    assert_eq!([get("/?alloc=4"), get("/?alloc=9")], ["allocated", "refused"]);

    wait_for_field_where(cluster, &kubectl, "pod/blocked", ".status.containerStatuses[0]", |status| {
        status.contains("`outbound_networking` is not supported")
    });
    kubectl.ok(&["delete", "pod", "blocked", "--wait=false"]);
}

#[test]
fn a_directory_is_imported_as_an_image() {
    let (tool, fixture) = (tool(), fixture());
    let mut import = tool.command_of("image", &["import", &create_application(&tool), "--name", "imported-shop:v1"]);
    let output = import.env("KUBECONFIG", fixture.cluster.kubeconfig()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let kubectl = fixture.cluster.kubectl().in_new_namespace("imported-spin");
    let container = "{name: app, image: 'imported-shop:v1', env: [{name: SPIN_VARIABLE_TOKEN, value: secret}], \
        ports: [{containerPort: 80}], readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}}";
    kubectl.create(&objects::pod("shop", &[container], &[]));
    kubectl.ok(&["wait", "--for=condition=Ready", objects::TIMEOUT, "pod/shop"]);
    assert_eq!(body(&http::get(&field(&kubectl, "pod/shop", ".status.podIP"), 80, "/?read=/docs/page.txt")), page());
    kubectl.ok(&["delete", "pod/shop", "--wait=false"]);
}

#[test]
fn toml_errors_name_causes_that_are_hard_to_see() {
    let tool = WasmTool::new();
    let (file, component) = (tool.folder.path().join("file.toml"), repository("samples/fixtures/hello-module.wasm"));
    let file = file.to_str().unwrap();
    for line in ["\u{a0}log_dir = 'a'", "log_dir\u{a0}= 'a'", "log_dir =\u{a0}'a'", "log_dir = 'a'\u{a0}"] {
        fs::write(file, format!("# harmless\u{a0}here\r\n{line}\r\n")).unwrap();
        for command in [&["inspect", file][..], &["run", "--runtime-config", file, component.to_str().unwrap()]] {
            check_contains(&tool.fails(command).1, &["line 2", "no-break space (U+00A0)"]);
        }
    }

    fs::write(file, MANIFEST.replace("version = 2", "version = '2'")).unwrap();
    check_contains(&tool.fails(&["inspect", file]).1, &["write 2 without quotes"]);
}

#[test]
fn an_image_with_a_manifest_runs_and_reads_only_its_own_files() {
    let fixture = super::spin_image::allowing_loopback("");
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("spin-image");
    let on_node = cluster.folder().join("outside-of-the-image");
    fs::write(&on_node, "private").unwrap();

    let binary = fs::read(repository("samples/fixtures/spin-cases.wasm")).unwrap();
    // The registry also serves as the web server for a component with a URL.
    images.guest("spin-cases");
    let digest = registry_client::Digest::of(&binary);
    let url = format!("http://{}/v2/spin-cases/blobs/{digest}", images.address());
    let download = format!("users]\nsource = {{ url = '{url}', digest = '{digest}' }}");
    let manifest = MANIFEST.replace("users]\nsource = \"cases.wasm\"", &download).replace('\n', "\r\n");
    let lower = [
        Entry::file("cases.wasm", &binary),
        Entry::file("page", page().as_bytes()),
        Entry::file("assets/small.txt", b"small").private(),
        Entry::file("assets/deleted", b"old"),
    ];
    let upper = [
        Entry::file("spin.toml", format!("\u{feff}{manifest}").as_bytes()),
        Entry::file("runtime-config.toml", b"variables_provider = [{ type = 'env', prefix = 'SHOP' }]"),
        Entry::file("assets/.wh.deleted", b""),
        Entry::link("assets/docs/page.txt", "/page"),
        Entry::link("assets/outside", on_node.to_str().unwrap()),
    ];
    let image =
        images.publish("spin-files", &image_above(&images.blobs, archive(&lower), &upper, &serde_json::json!({})));

    let container =
        format!("{{name: app, image: '{image}', command: [/], env: [{{name: SHOP_TOKEN, value: secret}}]}}");
    objects::create(&kubectl, &objects::pod("shop", &[&container], &[]));
    wait_for_field(cluster, &kubectl, "pod/shop", ".status.phase", "Running");
    let address = field(&kubectl, "pod/shop", ".status.podIP");
    check_application(&address, 80);
    for path in ["/?read=/deleted", "/?read=/outside"] {
        assert_eq!(body(&http::get(&address, 80, path)), "unreadable", "{path}");
    }

    // The image's runtime configuration could name servers that the annotation does not allow.
    let metadata = "{name: confined, annotations: {wasm.bireme.dev/outgoing-hosts.app: ''}}";
    let spec = format!("{{restartPolicy: Never, containers: [{container}]}}");
    objects::create(&kubectl, &format!("apiVersion: v1\nkind: Pod\nmetadata: {metadata}\nspec: {spec}\n"));
    wait_for_field(cluster, &kubectl, "pod/confined", ".status.phase", "Failed");
    check_contains(&field(&kubectl, "pod/confined", ".status.containerStatuses[0].state"), &["part of the image"]);
}
