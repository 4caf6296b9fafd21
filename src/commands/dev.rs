//! `dev`: builds a project at each change, replaces it in a cluster, and prints its logs.

mod logs;
mod project;

use std::path::PathBuf;

use anyhow::Context;
use cli::Client;
use cli::arguments::Dev;
use cli::progress::Progress;
use runtime_contract::privileges::Privileges;
use sdk::wasm::Watcher;
use serde_json::Value;

use self::logs::Subject;
use self::project::Project;

/// Watches until the process is interrupted. The last version stays in the cluster.
pub(crate) async fn run(options: &Dev, privileges: Privileges) -> anyhow::Result<()> {
    let project = Project::find(options)?;
    let local = crate::roles::settings::default_data_dir(privileges).ok().map(|dir| dir.join("kubeconfig"));
    let client = cli::connect_in(&options.target, &options.context, local.as_deref()).await?;
    let mut watcher = Watcher::new([options.dir.clone()].into_iter().chain(project.manifests.clone()).collect(), None)?;

    let progress = Progress::new();
    let (subjects, following) = tokio::sync::watch::channel(Vec::new());
    let update = async {
        loop {
            match deploy(&client, &project).await {
                Ok(deployed) => {
                    subjects.send_replace(deployed);
                    progress.print_line("deployed; waiting for changes");
                }
                Err(error) => {
                    cli::output::long_note(&format!("error: {error:#}"));
                    progress.print_line("not deployed; waiting for changes");
                }
            }
            progress.print_line(&format!("{} changed", next_change(&mut watcher).await?.display()));
        }
    };

    tokio::select! {
        failed = Box::pin(update) => failed,
        () = Box::pin(logs::follow(&client, following)) => Ok(()),
    }
}

async fn next_change(watcher: &mut Watcher) -> anyhow::Result<PathBuf> {
    loop {
        tokio::time::sleep(Watcher::POLL_INTERVAL).await;
        if let Some(changed) = watcher.poll()? {
            return Ok(changed);
        }
    }
}

/// Builds the project and applies its manifests. Returns what runs the new version.
async fn deploy(client: &Client, project: &Project) -> anyhow::Result<Vec<Subject>> {
    let mut objects = cli::manifest::read(&project.manifests)?;
    let subjects = project.publish(client, &mut objects).await?;

    for object in objects.iter().filter(|object| runs_once(object)) {
        delete_job(client, object).await.context("cannot delete the previous run")?;
    }
    cli::apply::apply_objects(client, objects).await?;
    Ok(subjects)
}

/// Whether an object cannot be changed to run another version.
fn runs_once(object: &Value) -> bool {
    object["apiVersion"] == "batch/v1" && object["kind"] == "Job"
}

async fn delete_job(client: &Client, job: &Value) -> Result<(), cli::CommandError> {
    let namespace = job["metadata"]["namespace"].as_str().unwrap_or(&client.namespace);
    let name = cli::apply::name_of(job)?;
    let path = format!("/apis/batch/v1/namespaces/{namespace}/jobs/{name}?propagationPolicy=Background");

    match client.json(api_client::empty_request(http::Method::DELETE, &path, "application/json")?).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}
