//! `install.sh` and the GitHub Action, with a release on a local web server.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};

use serde_json::Value;

use crate::support::unused_port::unused_port;
use crate::support::{BIREME, repository, wait};

/// The files of a release behind a web server, which ends when this is dropped.
struct Release {
    folder: tempfile::TempDir,
    server: Child,
    url: String,
}

impl Release {
    /// Serves a tarball below `path`. Its binary is a script that runs the real one, which would take long to compress.
    fn serve(path: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let pack = format!(
            "mkdir -p www/{path} $NAME/usr/bin && printf '#!/bin/sh\\nexec %s \"$@\"\\n' '{BIREME}' > $NAME/usr/bin/bireme && \
             tar -czf www/{path}/$NAME.tar.gz $NAME && cd www/{path} && sha256sum *.gz > SHA256SUMS"
        );
        let mut shell = Command::new("sh");
        assert!(shell.args(["-c", &pack]).env("NAME", name()).current_dir(&folder).status().unwrap().success());

        let address = format!("127.0.0.1:{}", unused_port());
        let mut httpd = Command::new("busybox");
        let server = httpd.args(["httpd", "-f", "-p", &address, "-h"]).arg(folder.path().join("www")).spawn().unwrap();
        let release = Self { folder, server, url: format!("http://{address}") };
        assert!(wait::poll(wait::LIMIT, || TcpStream::connect(&address).ok()).is_some());
        release
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn install(&self) -> Output {
        let mut script = Command::new("sh");
        script.arg(repository("install.sh")).args(["--url", &self.url, "--prefix"]).arg(self.path("with space"));
        script.env("no_proxy", "*").output().unwrap()
    }

    /// Runs a step of the action, with the variables that a runner would derive from its definition.
    fn run_step(&self, index: usize, inputs: &[(&str, &str)]) -> Output {
        let action = api_wire::yaml::read_document(&fs::read(repository("action.yml")).unwrap()).unwrap().value;
        let step = &action["runs"]["steps"][index];
        let evaluate = |expression: &Value| match expression.as_str().unwrap().trim_matches(['$', '{', '}', ' ']) {
            "github.action_repository" => "team/bireme",
            "github.action_ref" => "v1.2.3",
            input => {
                let name = input.strip_prefix("inputs.").unwrap();
                let given = inputs.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
                given.or(action["inputs"][name]["default"].as_str()).unwrap_or_default()
            }
        };

        let added = fs::read_to_string(self.path("path")).unwrap_or_default().replace('\n', ":");
        let mut shell = Command::new("bash");
        shell.args(["-c", step["run"].as_str().unwrap()]).current_dir(&self.folder);
        shell.envs(step["env"].as_object().unwrap().iter().map(|(name, expression)| (name, evaluate(expression))));
        shell.env("GITHUB_ACTION_PATH", repository("")).env("GITHUB_SERVER_URL", &self.url);
        shell.env("GITHUB_PATH", self.path("path")).env("RUNNER_TEMP", self.folder.path()).env("no_proxy", "*");
        let exported = fs::read_to_string(self.path("env")).unwrap_or_default();
        shell.env("GITHUB_ENV", self.path("env")).envs(exported.lines().filter_map(|line| line.split_once('=')));
        shell.env("PATH", added + &std::env::var("PATH").unwrap()).output().unwrap()
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        self.server.kill().unwrap();
        self.server.wait().unwrap();
    }
}

fn name() -> String {
    format!("bireme-1.2.3-{}-linux", std::env::consts::ARCH)
}

fn version(binary: &Path) -> Vec<u8> {
    Command::new(binary).arg("--version").output().unwrap().stdout
}

#[test]
fn only_a_tarball_with_the_right_checksum_is_installed() {
    let release = Release::serve("");
    let (binary, tarball) = (release.path("with space/bin/bireme"), release.path(&format!("www/{}.tar.gz", name())));
    let is_refused = |reason: &str| {
        let output = release.install();
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
        assert_eq!(version(&binary), version(Path::new(BIREME)), "the installed binary stays");
        assert_eq!(fs::read_dir(binary.parent().unwrap()).unwrap().count(), 1);
    };

    let output = release.install();
    assert!(output.status.success(), "{output:?}");

    fs::write(&tarball, "something else").unwrap();
    is_refused("does not match SHA256SUMS");
    fs::remove_file(&tarball).unwrap();
    is_refused("cannot download");
    fs::write(release.path("www/SHA256SUMS"), "<html>Sign in</html>").unwrap();
    is_refused("lists no tarball");
}

#[test]
fn the_action_installs_its_own_version_and_runs_commands_against_a_cluster() {
    let release = Release::serve("team/bireme/releases/download/v1.2.3");
    for name in ["one", "two $(x)"] {
        let manifest = format!("{{apiVersion: v1, kind: Secret, metadata: {{name: {}}}}}", &name[..3]);
        fs::write(release.path(&format!("{name}.yaml")), manifest).unwrap();
    }
    let inputs = [("manifests", "one.yaml\ntwo $(x).yaml\n"), ("run", "bireme get secrets -o name\nexit 7")];

    let installed = release.run_step(0, &inputs);
    assert!(installed.status.success(), "{installed:?}");

    let output = release.run_step(1, &inputs);
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).ends_with("secret/one\nsecret/two\n"), "{output:?}");
    assert!(release.path("bireme-ci/junit.xml").is_file());

    let started = release.run_step(1, &[("cluster", "start"), ("manifests", "one.yaml")]);
    let exported = fs::read_to_string(release.path("env")).unwrap_or_default();
    let later =
        Command::new(BIREME).args(["get", "secret/one"]).envs(exported.trim().split_once('=')).output().unwrap();
    let stopped = release.run_step(1, &[("cluster", "stop"), ("report", "later")]);
    assert!(
        [&started, &later, &stopped].iter().all(|output| output.status.success()),
        "{started:?} {later:?} {stopped:?}"
    );
    assert!(release.path("later/events.txt").is_file());
}
