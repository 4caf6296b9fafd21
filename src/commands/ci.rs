//! `ci`: runs a command with a temporary cluster, as pipelines and tests need it.
//!
//! Start reading at [`run_with_cluster`]: it reads all inputs, starts the cluster, deploys, runs the command, and reports.

mod account;
mod builds;
mod charts;
mod command;
mod deploy;
mod images;
mod manifests;
mod pull_policy;
mod readiness;
mod report;
mod sources;
mod sys;
mod waiting;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::Context;
use cli::Client;
use cli::arguments::{Ci, Target, Up};
use cli::progress::Progress;
use runtime_contract::privileges::Privileges;
use tokio::signal::unix::{SignalKind, signal};

use crate::roles::docker::default_socket;
use crate::roles::settings::resolve;
use crate::roles::up::Cluster;
use account::Account;
use command::ClusterAccess;
use deploy::{Deployer, Inputs};
use report::{Report, ReportDirectory};

/// Exit code for every failure that is not the command's: that of `docker run` and `git bisect run`.
const NOT_RUN: u8 = 125;
/// Folder for a report that nobody has asked for, which is written after failures.
const DEFAULT_REPORT: &str = "bireme-ci";

/// Runs the command. Returns its exit code.
pub(crate) async fn run(options: &Ci, privileges: Privileges) -> ExitCode {
    let code = Box::pin(run_with_cluster(options, privileges)).await.unwrap_or_else(|error| {
        // If standard error is closed, the exit code still reports the failure.
        writeln!(std::io::stderr(), "error: {error:#}").unwrap_or_default();
        NOT_RUN
    });
    ExitCode::from(code)
}

async fn run_with_cluster(options: &Ci, privileges: Privileges) -> anyhow::Result<u8> {
    // Mistakes in flags and files are found before anything starts.
    let account = match &options.user {
        Some(user) => Account::find(user.as_deref(), privileges).context("--user")?,
        None => Account::Current,
    };
    let progress = Progress::new();
    let inputs = Inputs::read(options, &account, &progress).await?;
    let docker = options.docker || !options.builds.is_empty();
    let mut settings = resolve(
        &Up { docker, rootless: options.rootless.clone(), ..Up::ephemeral(options.config.clone(), options.nodes) },
        privileges,
    )?;
    let mut access = ClusterAccess::prepare(&account, &mut settings)?;

    let mut report = Report::default();
    let mut cluster = report.record("cluster", Box::pin(Cluster::start(&settings, &progress))).await?;
    let (kubeconfig, instance, logs) = (cluster.kubeconfig.clone(), cluster.instance.clone(), cluster.logs());

    let work = async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        access.open(&kubeconfig, settings.docker.as_ref().map(|docker| docker.host(&instance)))?;
        let deployer = Deployer {
            options,
            client: connect(&kubeconfig).await?,
            node: &settings.node_name,
            build_socket: default_socket(&instance),
            access: &access,
            progress: &progress,
        };
        tokio::select! {
            deployed = deployer.deploy(inputs, &mut report) => deployed?,
            _ = interrupt.recv() => anyhow::bail!("interrupted"),
        }

        // From here on, the terminal interrupts the command, which may clean up and choose its exit code.
        let (name, started) = (options.command.join(" "), Instant::now());
        let status = command::run(&options.command, &access).await;
        let status = status.inspect_err(|error| report.add(&name, started, Some(format!("{error:#}"))))?;
        report.add(&name, started, (!status.success()).then(|| status.to_string()));
        Ok(command::exit_code(status).unwrap_or(NOT_RUN))
    };
    let outcome = tokio::select! {
        outcome = Box::pin(work) => outcome,
        error = cluster.wait_for_failure() => Err(error.context("the cluster has failed")),
    };

    let has_failed = !matches!(outcome, Ok(0));
    if let Some(path) = options.report.as_deref().or(has_failed.then_some(Path::new(DEFAULT_REPORT))) {
        let directory = ReportDirectory { path, owner: &account };
        write_report(&report, &directory, &kubeconfig, has_failed.then_some(&*logs), &progress).await;
    }

    let step = progress.step("removing the cluster");
    cluster.stop().await?;
    step.done("");
    outcome
}

async fn connect(kubeconfig: &Path) -> anyhow::Result<Client> {
    let target = Target { kubeconfig: Some(kubeconfig.to_owned()), namespace: None };
    Ok(cli::connect(&target, None).await?)
}

/// Writes `junit.xml`, and with `logs` everything that helps to understand a failure.
async fn write_report(
    report: &Report,
    directory: &ReportDirectory<'_>,
    kubeconfig: &Path,
    logs: Option<&[(String, PathBuf)]>,
    progress: &Progress,
) {
    let write = async {
        directory.write("junit.xml", report.to_junit())?;
        if let Some(logs) = logs {
            report::collect(&connect(kubeconfig).await?, directory, logs).await?;
        }
        anyhow::Ok(())
    };

    let path = directory.path.display();
    match write.await {
        Ok(()) if logs.is_some() => progress.print_line(&format!("logs, events and objects are in {path}")),
        Ok(()) => {}
        Err(error) => progress.print_line(&format!("cannot write the report {path}: {error:#}")),
    }
}
