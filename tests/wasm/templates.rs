//! `bireme wasm new`, `build`, `run` and `push`, as authors of WebAssembly guests use them, with the real toolchains.

use crate::support;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::cluster::Cluster;
use crate::support::debian_registry::DebianRegistry;
use crate::support::tool;
use crate::support::wait::{self, LIMIT};
use crate::support::wasm_tool::WasmTool;

/// Shell functions that stand for the programs in printed steps.
const PROGRAMS: &str = r#"bireme() { "$BIREME" "$@"; }; kubectl() { "$KUBECTL" "$@"; }"#;

/// Runs the script `$1` with a cluster, in a new network namespace, where the ports in printed steps are free.
const IN_CLUSTER: &str = r#"
ip link set lo up; ip link add uplink type veth peer name peer; ip link set peer up; ip link set uplink up
ip address add 192.0.2.1/24 dev uplink; ip route add default dev uplink
echo '{apiVersion: bireme.dev/v1alpha1, kind: UpConfiguration, registry: {}, node: {resolvConf: /dev/null}}' >up.yaml
exec "$BIREME" ci --config up.yaml -- bash -ec "$1"
"#;

/// Shell function that keeps the command `$1` running, as in another terminal, until the command `$2` succeeds.
const WHILE_RUNNING: &str = r#"while_running() {
    (bireme() { exec "$BIREME" "$@"; }; kubectl() { exec "$KUBECTL" "$@"; }; eval "$1") &
    until eval "$2" 2>/dev/null; do kill -0 $!; sleep 0.2; done
    kill $!; wait $! || true
}"#;

/// A project that was created and built by the printed steps.
pub(crate) struct Project {
    /// Path of its component.
    pub(crate) component: String,
    /// The printed `cd`, and the steps after the build.
    pub(crate) steps: Vec<String>,
}

/// Target directory of guests in Rust.
pub(crate) fn guests() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("guests")
}

/// `bireme wasm` with toolchains in its `PATH`, and a folder for projects.
pub(crate) struct Author {
    pub(crate) tool: WasmTool,
    projects: tempfile::TempDir,
}

impl Author {
    /// Has the toolchains of the machine, for C and Rust.
    pub(crate) fn new() -> Self {
        // Some toolchains have no standard library for guests; with one target directory it is built only once.
        Self { tool: WasmTool::new().with("CARGO_TARGET_DIR", guests()), projects: tempfile::tempdir().unwrap() }
    }

    /// Also has the toolchains for Go and for Spin's Python SDK, which only the extended tests download.
    pub(crate) fn with_all_toolchains() -> Self {
        let Self { tool: wasm, projects } = Self::new();

        let (python, go) = (tool("componentize-py/bin/componentize-py"), tool("go/bin/go"));
        let python = python.parent().unwrap();
        let own = [python, go.parent().unwrap()].map(Path::to_owned);
        let path = std::env::var_os("PATH").unwrap();
        let path = std::env::join_paths(own.into_iter().chain(std::env::split_paths(&path))).unwrap();
        let wasm = wasm.with("PATH", path).with("PYTHONPATH", python.parent().unwrap());

        // The one module that is needed is among the tools.
        let modules = go.ancestors().nth(3).unwrap().join("go-modules");
        let wasm = wasm.with("GOPROXY", format!("file://{}", modules.display())).with("GOSUMDB", "off");
        let wasm = wasm.with("GOMODCACHE", guests().join("go-modules")).with("GOCACHE", guests().join("go-cache"));
        Self { tool: wasm.with("GOFLAGS", "-modcacherw").with("GOTOOLCHAIN", "local"), projects }
    }

    pub(crate) fn folder(&self, name: &str) -> String {
        self.projects.path().join(name).to_str().unwrap().to_owned()
    }

    /// Runs a shell that must succeed in the folder of the projects, and returns its standard output.
    #[track_caller]
    fn shell(&self, program: &str, arguments: &[&str]) -> String {
        let mut shell = self.tool.program(program);
        shell.args(arguments).current_dir(self.projects.path()).env_remove("PYTHONPATH");
        shell.env("BIREME", support::BIREME).env("KUBECTL", support::kubectl::program());
        let output = shell.env("npm_config_ignore_scripts", "true").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{arguments:?}\n{text}\n{}", String::from_utf8_lossy(&output.stderr));
        text
    }

    /// Runs a `new` command for a directory, and follows the printed steps up to the build.
    #[track_caller]
    pub(crate) fn create(&self, command: &str, name: &str) -> Project {
        let printed = self.shell("bash", &["-ec", &format!("{PROGRAMS}; {command} \"{name}\"")]);
        let mut steps: Vec<String> =
            printed.lines().filter_map(|line| line.strip_prefix("  ")).map(str::to_owned).collect();
        let build = steps.iter().position(|step| step.starts_with("bireme ") && step.ends_with(" build")).unwrap();

        let built = self.shell("bash", &["-ec", &format!("{PROGRAMS}\n{}", steps[..=build].join("\n"))]);
        let file = built.lines().find_map(|line| line.split_once(".wasm: ")).unwrap().0;
        steps.drain(1..=build);
        Project { component: format!("{}/{file}.wasm", self.folder(name)), steps }
    }

    /// Follows the remaining steps of projects with one new cluster, and returns their output.
    #[track_caller]
    pub(crate) fn follow(&self, projects: &[Project]) -> String {
        let mut script = vec![PROGRAMS.to_owned(), WHILE_RUNNING.to_owned(), "export no_proxy='*'".to_owned()];
        for project in projects {
            let request = project.steps.iter().find(|step| step.ends_with("# in another terminal"));
            let is_server =
                |step: &str| step.starts_with("bireme wasm run") || step.starts_with("kubectl port-forward");
            script.extend(project.steps.iter().filter(|step| Some(*step) != request).map(|step| match request {
                Some(request) if is_server(step) => format!("while_running '{step}' '{request}'"),
                _ => step.clone(),
            }));
            script.push("cd ..".to_owned());
        }
        self.shell("unshare", &["--net", "bash", "-ec", IN_CLUSTER, "steps", &script.join("\n")])
    }
}

/// Checks both templates of a language, locally and in a cluster. Returns the path of the command's component.
#[track_caller]
fn check_templates(author: &Author, language: &str, display_name: &str) -> String {
    let projects = [("command", "command"), ("http", "Ada's server")]
        .map(|(kind, name)| author.create(&format!("bireme wasm new --language {language} --kind {kind}"), name));
    let output = author.follow(&projects);
    for greeting in [format!("Hello from {display_name}!"), format!("Hello, you, from {display_name}!\n")] {
        assert_eq!(output.matches(&greeting).count(), 2, "{output}");
    }

    let [Project { component, .. }, _] = projects;
    std::fs::write(author.projects.path().join("text"), "one two\n three").unwrap();
    let volume = format!("{}:/data:ro", author.projects.path().display());
    let run = author.tool.run(&["run", "-v", &volume, &component, "/data/text", "/data/none"]);
    let errors = String::from_utf8(run.stderr).unwrap();
    assert_eq!((&*run.stdout, run.status.code()), (&b"3 words in /data/text\n"[..], Some(1)), "{errors}");
    assert!(errors.contains("cannot read /data/none: "), "{errors}");
    component
}

#[test]
fn c_projects_work_as_printed_and_are_pushed() {
    let author = Author::new();
    let component = check_templates(&author, "c", "C");
    assert!(
        author.tool.fails(&["run", "--serve-address", "192.0.2.1", &component]).1.contains("use a loopback address")
    );
    let registry = DebianRegistry::open();
    let reference = format!("{}/me/words:v1", registry.address);
    author.tool.ok(&["push", &component, &reference]);
    assert!(author.tool.ok(&["run", &reference]).starts_with("Hello from C!"));
    let project = author.folder("command");
    let other = author.folder("other.wasm");
    std::fs::write(format!("{project}/main.c"), "int main(void) { return no_such_thing; }").unwrap();
    let (_, output) = author.tool.fails(&["build", &project, "-o", &other]);
    assert!(output.contains("main.c:1:") && output.contains("no_such_thing"), "{output}");
    assert!(!PathBuf::from(other).exists(), "a failed build wrote a file");
}

#[test]
fn a_watched_project_is_rebuilt_and_survives_a_failed_build() {
    let author = Author::new();
    let project = author.folder("watched");
    author.tool.ok(&["new", "--language", "c", "--kind", "http", &project]);
    let (port, log) = (support::unused_port::unused_port(), author.projects.path().join("log"));
    let mut command = author.tool.command(&["run", "--watch", "--port", &port.to_string(), &project]);
    command.args(["--serve-address", "127.0.0.2", "--listen", "0.0.0.0:80"]);
    let process = command.stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
    let server = support::wasm_tool::WasmServer { process, port };
    let log = || std::fs::read_to_string(&log).unwrap();
    let get = || support::http::try_get("127.0.0.2", port, "/Ada");
    let wait_for = |text: &str| {
        let found = wait::poll(LIMIT, || get().ok().filter(|response| response.contains(text)));
        assert!(found.is_some(), "no {text:?}: {}", log());
    };
    wait_for("Hello, Ada");
    assert!(log().contains("warning: --listen and the words after it are passed to the component"), "{}", log());

    let file = format!("{project}/main.c");
    let source = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, "broken").unwrap();
    assert!(wait::poll(LIMIT, || log().contains("the build failed").then_some(())).is_some(), "{}", log());
    assert!(get().unwrap().contains("Hello, Ada"));
    std::fs::write(&file, source.replace("Hello, ", "Howdy, ")).unwrap();
    wait_for("Howdy, Ada");

    drop(server);
    assert!(wait::poll(LIMIT, || get().err()).is_some(), "the program outlives the command");
}

/// Waits until a Service has an endpoint, and returns a response from its port `http`.
#[track_caller]
fn get_from_service(cluster: &Cluster, service: &str, path: &str) -> String {
    let url = format!("/api/v1/namespaces/default/services/http:{service}:http/proxy/{path}");
    let get = || cluster.kubectl().run(&["get", "--raw", &url]);
    let response = wait::poll(LIMIT, || Some(get()).filter(|output| output.code == Some(0)));
    response.unwrap_or_else(get).ok()
}

#[test]
fn the_readme_of_the_hello_sample_deploys_it() {
    let cluster = Cluster::ephemeral();
    let sample = support::repository("samples/hello");
    let readme = std::fs::read_to_string(sample.join("README.md")).unwrap();
    let commands = readme.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    let script = format!("{PROGRAMS}; {commands}");

    let mut shell = Command::new("timeout");
    shell.args(["300", "bash", "-eo", "pipefail", "-c", &script]).current_dir(sample);
    shell.env("BIREME", support::BIREME).env("KUBECTL", support::kubectl::program());
    let output = shell.env("KUBECONFIG", cluster.kubeconfig()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let response = get_from_service(&cluster, "hello", "?nonce=42");
    assert!(response.starts_with("hello from wasm; backend says: nonce=42"), "{response}");
}

#[test]
fn a_missing_toolchain_is_named_with_its_install_command() {
    let empty = tempfile::tempdir().unwrap();
    let tool = WasmTool::new().with("PATH", empty.path());
    for (language, install) in [
        ("rust", "rustup"),
        ("c", "apt-get install clang lld wasi-libc"),
        ("go", "Go is missing: see https://go.dev/dl"),
        ("python", "pip install componentize-py~="),
        ("javascript", "Node.js is missing: see https://nodejs.org"),
    ] {
        let project = empty.path().join(language);
        let project = project.to_str().unwrap();
        let output = tool.ok(&["new", "--language", language, project]);
        assert!(output.contains(install), "{output}");
        let is_comment = |line: &str| line.starts_with("  # ");
        assert!(output.lines().filter(|line| line.contains("https://")).all(is_comment), "not a command: {output}");
        let (code, output) = tool.fails(&["build", project]);
        assert_eq!(code, Some(1));
        assert!(output.contains(" is missing: ") && output.contains(install), "{output}");
    }
}

#[test]
fn unsuitable_folders_are_refused() {
    let tool = WasmTool::new();
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    let (_, output) = tool.fails(&["build", dir]);
    assert!(output.contains("no project found") && output.contains("bireme wasm new"), "{output}");
    let (_, output) = tool.fails(&["new", &format!("{dir}/2")]);
    assert!(output.contains("begins with a letter"), "{output}");
    assert!(!folder.path().join("2").exists());
    std::fs::write(folder.path().join("mine"), "").unwrap();
    let (_, output) = tool.fails(&["new", dir]);
    assert!(output.contains("is not empty"), "{output}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "a refused command wrote files");
}

/// These projects are slow to build: Rust compiles its standard library and dependencies, and the others contain a runtime.
mod extended {
    use super::{Author, check_templates, support};

    #[test]
    fn rust_projects_work_as_printed() {
        let author = Author::new();
        check_templates(&author, "rust", "Rust");
        let source = author.projects.path().join("command/src/main.rs");
        std::fs::write(source, "fn main() { no_such_thing() }").unwrap();
        let (code, output) = author.tool.fails(&["build", &author.folder("command")]);
        assert_eq!(code, Some(1));
        assert!(
            output.contains("cannot find function `no_such_thing`") && output.contains("cargo failed with"),
            "{output}"
        );
    }

    #[test]
    fn go_projects_work_as_printed() {
        let author = Author::with_all_toolchains();
        check_templates(&author, "go", "Go");
        let source = author.projects.path().join("command/main.go");
        std::fs::write(source, "package main\n\nfunc main() { noSuchThing() }\n").unwrap();
        let (_, output) = author.tool.fails(&["build", &author.folder("command")]);
        assert!(output.contains("main.go:3:") && output.contains("undefined: noSuchThing"), "{output}");
    }

    #[test]
    fn python_projects_work_as_printed_and_beside_other_worlds() {
        let author = Author::new();
        check_templates(&author, "python", "Python");

        author.shell(&author.folder("command/.venv/bin/pip"), &["install", "spin-sdk~=5.0.0"]);
        assert!(author.tool.fails(&["build", &author.folder("command")]).1.contains("uninstall spin-sdk"));

        // The world of a plugin has no package in common with the SDK.
        let plugin = author.folder("plugin");
        author.tool.plugin(&["new", "--language", "python", "--world", "admission", &plugin]);
        author.shell("cp", &["--archive", "command/.venv", "plugin/.venv"]);
        author.tool.plugin(&["build", &plugin]);
    }

    #[test]
    fn javascript_projects_work_as_printed_and_import_packages() {
        let author = Author::new();
        check_templates(&author, "javascript", "JavaScript");

        let project = author.folder("Ada's server");
        author.shell("npm", &["install", "--prefix", &project, "hono@5"]);
        let source = "import { Hono } from 'hono';
            const app = new Hono().get('/:name', (c) => c.text(`Hi, ${c.req.param('name')}`));
            addEventListener('fetch', (event) => event.respondWith(app.fetch(event.request)));";
        std::fs::write(format!("{project}/main.js"), source).unwrap();
        author.tool.ok(&["build", &project]);
        let server = author.tool.serve(&project);
        assert!(support::http::get("127.0.0.1", server.port, "/Ada").contains("Hi, Ada"));

        std::fs::remove_file(format!("{project}/node_modules/.bin/esbuild")).unwrap();
        assert!(author.tool.fails(&["build", &project]).1.contains("npm install --save-dev esbuild"));
    }
}
