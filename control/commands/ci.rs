//! `ci`: runs a command with a temporary cluster, as pipelines and tests need it.

mod builds;
mod images;
mod readiness;
mod report;

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::Context;
use cli::arguments::{Ci, Target, Up};
use cli::client::empty_request;
use cli::progress::Progress;
use cli::resource::Discovery;
use cli::{Client, CommandError};
use http::Method;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use runtime::privileges::Privileges;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use crate::commands::build::Job;
use crate::roles::docker::default_socket;
use crate::roles::settings::resolve;
use crate::roles::up::Cluster;
use readiness::Readiness;
use report::Report;

/// Exit code if the command was not run, or could not be: that of `docker run` and `git bisect run`.
const NOT_RUN: u8 = 125;
/// Interval at which objects are looked at until they are ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Folder for a report that nobody has asked for, which is written after failures.
const DEFAULT_REPORT: &str = "bireme-ci";

/// Runs the command. Returns its exit code.
pub(crate) async fn run(options: &Ci, privileges: Privileges) -> anyhow::Result<ExitCode> {
    let limit = api::duration::parse(&options.timeout).ok().and_then(|limit| Duration::try_from(limit).ok());
    let limit = limit.with_context(|| format!("--timeout {}: use a duration such as 5m", options.timeout))?;
    // Mistakes in files are found before anything starts.
    let objects = if options.manifests.is_empty() { Vec::new() } else { cli::manifest::read(&options.manifests)? };
    let builds = options.builds.iter().map(|flag| builds::prepare(flag)).collect::<anyhow::Result<Vec<_>>>()?;
    let docker = options.docker || !builds.is_empty();
    let settings = resolve(&Up { docker, ..Up::ephemeral(options.config.clone(), options.nodes) }, privileges)?;
    let progress = Progress::new();
    let (mut report, started) = (Report::default(), Instant::now());
    let mut cluster = Cluster::start(&settings, &progress).await?;
    report.add("cluster", started, None);
    let kubeconfig = cluster.kubeconfig.clone();
    let docker_host = settings.docker.as_ref().map(|docker| docker.host(&cluster.instance));
    let inputs = Inputs { objects, builds, socket: default_socket(&cluster.instance) };
    let logs = cluster.logs();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let work = async {
        tokio::select! {
            prepared = prepare(options, inputs, &kubeconfig, limit, &progress, &mut report) => prepared?,
            _ = interrupt.recv() => anyhow::bail!("interrupted"),
        }
        // From here on, the terminal interrupts the command, which may clean up and choose its exit code.
        let started = Instant::now();
        let status = run_command(options, &kubeconfig, docker_host.as_deref()).await?;
        let code = exit_code(status);
        report.add(&options.command.join(" "), started, (code != 0).then(|| status.to_string()));
        Ok(code)
    };
    let outcome = tokio::select! {
        outcome = work => outcome,
        error = cluster.wait_for_failure() => Err(error.context("the cluster has failed")),
    };
    let code = match &outcome {
        Ok(code) => *code,
        Err(_) => NOT_RUN,
    };
    let folder = options.report.clone().or_else(|| (code != 0).then(|| PathBuf::from(DEFAULT_REPORT)));
    if let Some(folder) = folder {
        write_report(&report, &folder, &kubeconfig, (code != 0).then_some(&*logs), &progress).await;
    }
    let step = progress.step("removing the cluster");
    cluster.stop().await?;
    step.done("");
    if let Err(error) = outcome {
        // If standard error is closed, the exit code still reports the failure.
        writeln!(std::io::stderr(), "error: {error:#}").unwrap_or_default();
    }
    Ok(ExitCode::from(code))
}

/// The files that a run has read, and the socket of the engine that builds them.
struct Inputs {
    objects: Vec<Value>,
    builds: Vec<Job>,
    socket: PathBuf,
}

/// Loads and builds images, applies manifests, and waits until all is ready.
async fn prepare(
    options: &Ci,
    Inputs { objects, builds, socket }: Inputs,
    kubeconfig: &Path,
    limit: Duration,
    progress: &Progress,
    report: &mut Report,
) -> anyhow::Result<()> {
    let target = Target { kubeconfig: Some(kubeconfig.to_owned()), namespace: None };
    let client = Client::connect(&target, None).await?;
    for image in &options.images {
        let started = Instant::now();
        let loaded = images::load(&client, image).await;
        report.add(&format!("image {image}"), started, loaded.as_ref().err().map(|error| format!("{error:#}")));
        loaded.with_context(|| format!("cannot load the image {image}"))?;
    }
    for (job, flag) in builds.into_iter().zip(&options.builds) {
        let started = Instant::now();
        let built = Box::pin(builds::build(&client, job, &socket, options.nodes)).await;
        report.add(&format!("build {flag}"), started, built.as_ref().err().map(|error| format!("{error:#}")));
        built.with_context(|| format!("cannot build {flag}"))?;
    }
    if !objects.is_empty() {
        let started = Instant::now();
        let applied = apply(&client, &objects).await;
        report.add("manifests", started, applied.as_ref().err().map(ToString::to_string));
        applied?;
        let step = progress.step("waiting until everything is ready");
        match wait_until_ready(&client, &objects, limit, report).await {
            Ok(()) => step.done(""),
            Err(error) => {
                step.failed();
                return Err(error);
            }
        };
    }
    Ok(())
}

/// Applies objects. Others may stand on namespaces and definitions, so these come first.
async fn apply(client: &Client, objects: &[Value]) -> Result<(), CommandError> {
    let is_basic = |object: &Value| object["kind"] == "Namespace" || object["kind"] == "CustomResourceDefinition";
    let (basic, others): (Vec<Value>, Vec<Value>) = objects.iter().cloned().partition(is_basic);
    for part in [basic, others] {
        cli::apply::apply_objects(client, part).await?;
    }
    Ok(())
}

/// Waits until all objects are ready. The error names those that are not, with the reasons of their pods.
async fn wait_until_ready(
    client: &Client,
    objects: &[Value],
    limit: Duration,
    report: &mut Report,
) -> anyhow::Result<()> {
    let discovery = Discovery::load(client).await?;
    let mut waiting = Vec::new();
    for object in objects {
        let text = |pointer| api::json::text(object, pointer);
        let resource = discovery.of_kind(text("/apiVersion"), text("/kind"))?;
        let namespace = Some(text("/metadata/namespace")).filter(|namespace| !namespace.is_empty());
        let name = text("/metadata/name");
        let path = resource.path(Some(namespace.unwrap_or(&client.namespace)), Some(name));
        waiting.push((resource.display(name), path));
    }
    let started = Instant::now();
    loop {
        let mut problems = Vec::new();
        let mut has_failed = false;
        for (name, path) in std::mem::take(&mut waiting) {
            let object = client.json(empty_request(Method::GET, &path, "application/json")?).await?;
            match Readiness::of(&object) {
                Readiness::Ready => report.add(&name, started, None),
                Readiness::Waiting(why) => {
                    problems.push((name.clone(), why, object));
                    waiting.push((name, path));
                }
                Readiness::Failed(why) => {
                    has_failed = true;
                    problems.push((name, why, object));
                }
            }
        }
        if problems.is_empty() {
            return Ok(());
        }
        if has_failed || started.elapsed() > limit {
            let mut text = String::new();
            for (name, why, object) in problems {
                let mut lines = vec![format!("{name}: {why}")];
                lines.extend(pod_problems(client, &object).await.into_iter().map(|line| format!("  {line}")));
                report.add(&name, started, Some(lines.join("\n")));
                lines.iter().for_each(|line| text.push_str(&format!("\n  {line}")));
            }
            anyhow::bail!("not ready after {:.0?}:{text}", started.elapsed());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reasons why the pods of an object are not ready. Without an answer there are none.
async fn pod_problems(client: &Client, object: &Value) -> Vec<String> {
    let namespace = api::json::text(object, "/metadata/namespace");
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    let Ok(request) = empty_request(Method::GET, &path, "application/json") else { return Vec::new() };
    let pods = client.json(request).await.unwrap_or_default();
    let own = api::json::items(&pods, "/items").iter().filter(|pod| readiness::belongs_to(pod, object));
    own.flat_map(readiness::pod_problems).collect()
}

/// Runs the command with the cluster's kubeconfig. Signals reach it: those of the terminal by themselves.
async fn run_command(options: &Ci, kubeconfig: &Path, docker_host: Option<&str>) -> anyhow::Result<ExitStatus> {
    let (program, arguments) = options.command.split_first().context("no command specified: pass one after `--`")?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut command = tokio::process::Command::new(program);
    if let Some(host) = docker_host {
        // These would lead the command to another engine, or make it speak TLS to the socket.
        for name in ["DOCKER_CONTEXT", "DOCKER_TLS", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"] {
            command.env_remove(name);
        }
        command.env("DOCKER_HOST", host);
    }
    let mut child = command
        .args(arguments)
        .env("KUBECONFIG", kubeconfig)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot run {program}"))?;
    loop {
        tokio::select! {
            status = child.wait() => return Ok(status?),
            _ = terminate.recv() => if let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok()) {
                kill(Pid::from_raw(pid), Signal::SIGTERM)?;
            }
        }
    }
}

/// The exit code, as a shell has it.
fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(NOT_RUN)
}

/// Writes `junit.xml`, and with `logs` everything that helps to understand a failure.
async fn write_report(
    report: &Report,
    folder: &Path,
    kubeconfig: &Path,
    logs: Option<&[(String, PathBuf)]>,
    progress: &Progress,
) {
    let write = async {
        std::fs::create_dir_all(folder)?;
        std::fs::write(folder.join("junit.xml"), report.to_junit())?;
        if let Some(logs) = logs {
            let target = Target { kubeconfig: Some(kubeconfig.to_owned()), namespace: None };
            report::collect(&Client::connect(&target, None).await?, folder, logs).await?;
        }
        anyhow::Ok(())
    };
    match write.await {
        Ok(()) if logs.is_some() => {
            progress.print_line(&format!("logs, events and objects are in {}", folder.display()));
        }
        Ok(()) => {}
        Err(error) => progress.print_line(&format!("cannot write the report {}: {error:#}", folder.display())),
    }
}
