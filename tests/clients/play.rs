//! Runs a transcript with every version of a client, each in its own namespace.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::expectation::matches;
use super::transcript::{Step, Transcript, Version};
use crate::support::kubectl::{self, Kubectl};
use crate::support::wait::LIMIT;
use crate::support::{repository, tool, wait};

/// Messages that clients print at random, whatever the server does. client-go sometimes reads on from a watch that it has
/// cancelled itself ("context canceled"), and complains about a watch that its own timeout of a second ended. kubectl 1.30 may
/// get a kubelet's first message, which is empty, before it knows the stream.
const RANDOM_MESSAGES: [&str; 3] = [
    "unable to decode an event from the watch stream: context canceled",
    "watch lasted less than a second and no items received",
    "Unknown stream id 1, discarding message",
];

/// Message of a client when the machine was paused for ten seconds during the handshake, as virtual ones may be. No request was
/// sent yet, so the command is run again.
const HANDSHAKE_TIMEOUT: &str = "net/http: TLS handshake timeout";

/// A client of one version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    name: &'static str,
    version: Version,
    /// Programs that its transcripts use, below `target/tools`.
    tools: &'static [&'static str],
}

impl Client {
    /// The namespace in which it plays a transcript.
    pub(crate) fn namespace(self, transcript: &str) -> String {
        let Version(major, minor) = self.version;
        format!("{}-{major}-{minor}", transcript.replace('_', "-"))
    }
}

/// The oldest supported version of kubectl.
pub(crate) const OLDEST: Client = Client { name: "kubectl", version: Version(1, 20), tools: &["kubectl-1.20/kubectl"] };
/// The newest one.
pub(crate) const NEWEST: Client = Client { name: "kubectl", version: Version(1, 37), tools: &["kubectl-1.37/kubectl"] };
/// Tested versions between them.
pub(crate) const INTERMEDIATE: [Client; 3] = [
    Client { name: "kubectl", version: Version(1, 28), tools: &["kubectl-1.28/kubectl"] },
    Client { name: "kubectl", version: Version(1, 30), tools: &["kubectl-1.30/kubectl"] },
    Client { name: "kubectl", version: Version(1, 33), tools: &["kubectl-1.33/kubectl"] },
];
/// The version with which scenarios are played.
pub(crate) const SCENARIO_KUBECTL: Client = INTERMEDIATE[2];
/// The oldest supported version of helm.
pub(crate) const OLDEST_HELM: Client =
    Client { name: "helm", version: Version(3, 8), tools: &["helm-3.8/helm", "kubectl-1.37/kubectl"] };
/// The newest one.
pub(crate) const NEWEST_HELM: Client =
    Client { name: "helm", version: Version(4, 3), tools: &["helm-4.3/helm", "kubectl-1.37/kubectl"] };
/// The Python client.
pub(crate) const PYTHON: [Client; 1] = [Client { name: "python", version: Version(37, 0), tools: &[] }];
/// A file of the installed client.
const PYTHON_PACKAGE: &str = "python-client/kubernetes/__init__.py";

/// A command whose output or exit code is not that of the transcript.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Difference {
    line: usize,
    command: String,
    expected: String,
    seen: String,
}

/// The cluster on which transcripts are played.
#[derive(Debug)]
pub(crate) struct Playground {
    pub(crate) kubectl: Kubectl,
    /// Folder of the clients' home directories, in which they cache what they learn about the cluster.
    pub(crate) homes: PathBuf,
    /// Environment variables of commands besides `NAMESPACE`.
    pub(crate) variables: Vec<(&'static str, String)>,
}

/// Runs `tests/FOLDER/NAME.md` with all versions at once, and reports all differences.
#[track_caller]
pub(crate) fn play_on(playground: &Playground, folder: &str, name: &str, clients: &[Client]) {
    let text = fs::read_to_string(repository(&format!("tests/{folder}/{name}.md"))).unwrap();
    let transcript = Transcript::parse(&text).unwrap_or_else(|error| panic!("{name}.md: {error}"));
    let sessions: Vec<_> = clients.iter().map(|client| Session::new(playground, name, *client)).collect();
    let mut differences: BTreeMap<Difference, Vec<Version>> = BTreeMap::new();
    std::thread::scope(|threads| {
        let runs: Vec<_> = sessions.iter().map(|session| threads.spawn(|| session.run(&transcript))).collect();
        for (session, run) in sessions.iter().zip(runs) {
            for difference in run.join().unwrap() {
                differences.entry(difference).or_default().push(session.client.version);
            }
        }
    });
    let mut report = String::new();
    for (Difference { line, command, expected, seen }, versions) in &differences {
        let versions: Vec<_> = versions.iter().map(|Version(major, minor)| format!("{major}.{minor}")).collect();
        let versions = versions.join(" ");
        writeln!(report, "tests/{folder}/{name}.md:{line} ({versions}) $ {command}").unwrap();
        writeln!(report, "--- expected\n{expected}--- seen\n{seen}").unwrap();
    }
    assert!(differences.is_empty(), "{} differences\n{report}", differences.len());
}

/// Folder, namespace and environment of one client.
struct Session {
    client: Client,
    folder: tempfile::TempDir,
    /// Environment variables of commands. The transcript has their names in place of their values.
    variables: Vec<(&'static str, String)>,
    home: PathBuf,
    transcripts: PathBuf,
}

impl Session {
    fn new(playground: &Playground, name: &str, client: Client) -> Self {
        let Version(major, minor) = client.version;
        let namespace = client.namespace(name);
        // Pods need the account, which a controller creates.
        let account = playground.kubectl.in_new_namespace(&namespace);
        account.wait_for_field("serviceaccount/default", ".metadata.name", LIMIT, |_| true).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let kubeconfig = fs::read_to_string(&playground.kubectl.kubeconfig).unwrap();
        let mut kubeconfig: serde_json::Value = serde_yaml_ng::from_str(&kubeconfig).unwrap();
        kubeconfig["contexts"][0]["context"]["namespace"] = namespace.clone().into();
        let file = folder.path().join(".kubeconfig");
        fs::write(&file, kubeconfig.to_string()).unwrap();
        // helm warns about a kubeconfig that others may read.
        fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        let home = playground.homes.join(format!("{}-{major}.{minor}", client.name));
        fs::create_dir_all(&home).unwrap();
        let variables = [vec![("NAMESPACE", namespace)], playground.variables.clone()].concat();
        Self { client, folder, variables, home, transcripts: repository("tests/clients") }
    }

    fn run(&self, transcript: &Transcript) -> Vec<Difference> {
        for file in &transcript.files {
            let path = self.folder.path().join(&file.name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, self.expand(&file.text)).unwrap();
        }
        let steps = transcript.steps.iter().filter(|step| step.is_for(self.client.version));
        let mut differences = Vec::new();
        for step in steps {
            // After one difference, the state that later commands wait for may never come.
            let patience = if step.is_repeated && differences.is_empty() { LIMIT } else { Duration::ZERO };
            let mut outcome = Ok(());
            wait::poll(patience, || {
                outcome = self.run_step(step);
                outcome.as_ref().ok().copied()
            });
            differences.extend(outcome.err());
        }
        differences
    }

    /// Replaces names of variables by their values.
    fn expand(&self, text: &str) -> String {
        self.variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("${name}"), value))
    }

    fn run_step(&self, step: &Step) -> Result<(), Difference> {
        let folder = |tool: PathBuf| tool.parent().unwrap().to_owned();
        let tools = self.client.tools.iter().map(|program| folder(tool(program)));
        let path: Vec<_> = tools.chain(std::env::split_paths(&std::env::var_os("PATH").unwrap())).collect();
        let mut command = Command::new("timeout");
        command
            .args(["--kill-after=5", &LIMIT.as_secs().to_string(), "sh", "-c", &step.command])
            .current_dir(self.folder.path());
        command.env("PATH", std::env::join_paths(path).unwrap()).env("HOME", &self.home).env("LC_ALL", "C");
        // `kubectl edit` leaves a copy of refused changes there.
        command.env("TMPDIR", &self.home);
        command.env("KUBECONFIG", self.folder.path().join(".kubeconfig")).env("KUBECTL_KUBERC", "false");
        command.envs(kubectl::GO_SETTINGS);
        set_python_path(&mut command);
        command.env("TRANSCRIPTS", &self.transcripts).envs(self.variables.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null());
        let mut output = command.output().unwrap();
        if String::from_utf8_lossy(&output.stderr).contains(HANDSHAKE_TIMEOUT) {
            output = command.output().unwrap();
        }
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        let expand = |lines: Vec<&str>| -> Vec<String> { lines.into_iter().map(|line| self.expand(line)).collect() };
        let (out, err) = (expand(step.stdout(self.client.version)), expand(step.stderr(self.client.version)));
        let is_relevant = |line: &&str| !RANDOM_MESSAGES.iter().any(|message| line.contains(message));
        let same = |expected: &[String], seen: &str| {
            let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
            matches(&expected, &seen.lines().filter(is_relevant).collect::<Vec<_>>())
        };
        let code = output.status.code().unwrap_or(-1);
        if code == step.code && same(&out, &stdout) && same(&err, &stderr) {
            return Ok(());
        }
        let seen_lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
        Err(Difference {
            line: step.line,
            command: step.command.clone(),
            expected: self.unexpand(&format_output(&out, &err, step.code)),
            seen: self.unexpand(&format_output(&seen_lines(&stdout), &seen_lines(&stderr), code)),
        })
    }

    /// Replaces values of variables by their names, so that the same difference in several versions is reported once.
    fn unexpand(&self, text: &str) -> String {
        self.variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(value, &format!("${name}")))
    }
}

/// Sets `PYTHONPATH` to the installed client.
pub(crate) fn set_python_path(command: &mut Command) {
    let package = tool(PYTHON_PACKAGE);
    let packages = package.ancestors().nth(2).unwrap();
    command.env("PYTHONPATH", packages).env("PYTHONDONTWRITEBYTECODE", "1");
}

/// Formats output as in a transcript.
fn format_output(stdout: &[String], stderr: &[String], code: i32) -> String {
    let out = stdout.iter().map(|line| format!("{line}\n"));
    let err = stderr.iter().map(|line| format!("! {line}\n"));
    let code = (code != 0).then(|| format!("? {code}\n"));
    out.chain(err).chain(code).collect()
}
