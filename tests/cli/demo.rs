//! `bireme demo`: its output, and that it leaves nothing behind.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::support::wait::LIMIT;
use crate::support::{BIREME, leftovers, repository, sample, wait};

/// A running demo with its own temporary directory.
struct Demo {
    process: Child,
    folder: tempfile::TempDir,
}

impl Demo {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let backend = sample::build_backend(folder.path());
        let clusters = folder.path().join("clusters");
        std::fs::create_dir(&clusters).unwrap();
        let output = |name: &str| std::fs::File::create(folder.path().join(name)).unwrap();
        let mut command = Command::new(BIREME);
        command.arg("demo").arg("--sample").arg(repository("samples/hello")).arg("--backend").arg(backend);
        command.arg("--frontend").arg(repository("samples/hello/frontend/hello-frontend.wasm"));
        command.env("TMPDIR", &clusters).env(leftovers::MARK, &clusters);
        command.stdin(Stdio::null()).stdout(output("stdout")).stderr(output("stderr"));
        Self { process: command.spawn().unwrap(), folder }
    }

    fn clusters(&self) -> PathBuf {
        self.folder.path().join("clusters")
    }

    fn output(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(name)).unwrap()
    }

    /// Waits for the name of the instance.
    fn instance(&self) -> String {
        let record = self.clusters().join(format!("bireme-{}", self.process.id())).join("place.json");
        wait::poll(LIMIT, || read_instance(&record)).unwrap_or_else(|| panic!("no instance: {}", self.output("stderr")))
    }

    fn check_leftovers(&self, instance: &str) {
        let left = || {
            let files =
                std::fs::read_dir(self.clusters()).unwrap().map(|entry| entry.unwrap().path().display().to_string());
            leftovers::find(instance, &self.clusters()).into_iter().chain(files).collect::<Vec<_>>()
        };
        wait::poll(LIMIT, || left().is_empty().then_some(())).unwrap_or_else(|| panic!("left: {:#?}", left()));
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // It runs only if the test failed; then the janitor cleans up after the kill.
        self.process.kill().unwrap_or_default();
        self.process.wait().unwrap();
    }
}

fn read_instance(record: &Path) -> Option<String> {
    let record: serde_json::Value = serde_json::from_slice(&std::fs::read(record).ok()?).ok()?;
    Some(record.get("instance")?.as_str()?.to_owned())
}

#[test]
fn the_demo_shows_linux_and_wasm_containers_together_and_leaves_nothing() {
    let mut demo = Demo::start();
    let instance = demo.instance();
    let status = demo.process.wait().unwrap();
    let (stdout, stderr) = (demo.output("stdout"), demo.output("stderr"));
    assert!(status.success(), "{stdout}\n{stderr}");
    assert_eq!(stdout.matches("2/2").count(), 2, "{stdout}");
    let response = stdout.lines().find_map(|line| line.strip_prefix("hello from wasm; backend says: nonce="));
    let nonce = response.and_then(|rest| rest.split(' ').next()).unwrap_or_else(|| panic!("no response: {stdout}"));
    // Both containers log the request.
    assert!(stdout.matches(&format!("request nonce={nonce}")).count() >= 2, "{stdout}");
    for step in
        ["starting the API server", "starting the node", "applying", "sending a request", "removing the cluster"]
    {
        assert!(stderr.lines().any(|line| line.contains(" ms  ") && line.contains(step)), "{step}: {stderr}");
    }
    demo.check_leftovers(&instance);
}

#[test]
fn a_demo_that_is_killed_leaves_nothing() {
    let mut demo = Demo::start();
    let instance = demo.instance();
    wait::poll(LIMIT, || demo.output("stdout").contains("service/hello created").then_some(()))
        .unwrap_or_else(|| panic!("nothing applied: {}", demo.output("stderr")));
    demo.process.kill().unwrap();
    demo.process.wait().unwrap();
    demo.check_leftovers(&instance);
}
