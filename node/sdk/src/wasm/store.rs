//! `wasm store`: operates a default store, through `exec` in the store's pod or directly in a local directory.

mod input;

use std::fs::File;
use std::io::{BufReader, ErrorKind, IsTerminal, Seek};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use anyhow::Context;
use backends::default_store::admin::{self, ItemOperation, Operation, Request};
use cli::CommandError;
use cli::arguments::{ItemCommand, KeptArtifacts, Run, StoreCommand, Target, WasmStore};

use super::{access, artifact};
use crate::{Defaults, single_threaded_runtime};

const POD: &str = "bireme-store-0";
const CONTAINER: &str = "store";

/// A store, with the options for all operations on it.
struct Store<'a> {
    location: Location<'a>,
    create: bool,
    json: bool,
}

enum Location<'a> {
    Directory(PathBuf),
    Cluster { target: Target, name: String, defaults: &'a dyn Defaults },
}

pub(super) fn run(options: &WasmStore, defaults: &dyn Defaults) -> anyhow::Result<()> {
    let store = Store { location: locate(options, defaults)?, create: options.create, json: options.output == "json" };
    match &options.command {
        StoreCommand::Ls => store.print(Operation::List, input::empty()?),
        StoreCommand::Usage => store.print(Operation::Usage, input::empty()?),
        StoreCommand::Sql { scripts, database } => scripts.iter().try_for_each(|script| store.sql(script, database)),
        StoreCommand::Migrate { paths, database } => input::migrations(paths)?
            .into_iter()
            .try_for_each(|(name, file)| store.sql_file(&file, database, Some(name))),
        StoreCommand::Keys { label, command } => {
            let (operation, input) = item_operation(command.clone())?;
            store.print(Operation::Keys(label.clone(), operation), input)
        }
        StoreCommand::Blobs { container, command } => {
            let container =
                container.clone().context("pass --container; `bireme wasm store usage` lists the containers")?;
            let (operation, input) = item_operation(command.clone())?;
            store.print(Operation::Blobs(container, operation), input)
        }
        StoreCommand::Import { file, database, replace } => {
            let copy = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
            admin::prepare_import(file, copy.path()).map_err(anyhow::Error::msg)?;
            store.print(Operation::Import { database: database.clone(), replace: *replace }, copy.into_file())
        }
        StoreCommand::Backup { file } if input::is_standard_stream(file) => {
            store.print(Operation::Backup, input::empty()?)
        }
        StoreCommand::Backup { file } => {
            store.back_up(file).with_context(|| format!("no backup was written to {}", file.display()))
        }
        StoreCommand::Restore { file } => store.print(Operation::Restore, input::open(file)?),
    }
}

/// Runs the scripts of `wasm run --sqlite`. No thread is left afterwards.
pub(super) fn run_startup_scripts(options: &Run, dir: &Path) -> anyhow::Result<()> {
    for script in &options.sqlite {
        let labeled = script.split_once(':').filter(|_| script.starts_with('@'));
        let (script, database) = labeled.unwrap_or((script.as_str(), "default"));

        // Tables in the default store would make the program use it in place of the file.
        if let Some(file) = &options.runtime_config {
            let config = backends::RuntimeConfig::parse(&std::fs::read_to_string(file)?)?;
            anyhow::ensure!(
                config.sqlite_file(database).is_none(),
                "{} puts the database {database} in a file: run the SQL on that file with `sqlite3`",
                file.display()
            );
        }

        let directory = options.store_dir.clone().unwrap_or_else(|| access::store_dir(dir, &options.artifact));
        Store { location: Location::Directory(directory), create: true, json: false }.sql(script, database)?;
    }
    Ok(())
}

fn locate<'a>(options: &WasmStore, defaults: &'a dyn Defaults) -> anyhow::Result<Location<'a>> {
    let target = Target { kubeconfig: options.kubeconfig.clone(), namespace: options.namespace.clone() };
    Ok(match (&options.workload, &options.local, &options.store_dir) {
        (Some(workload), None, None) => Location::Cluster { target, name: store_name(workload), defaults },
        (None, None, None) if matches!(options.command, StoreCommand::Ls) => {
            Location::Cluster { target, name: "all".to_owned(), defaults }
        }
        (None, Some(name), None) => {
            let dir = artifact::kept_dir(&KeptArtifacts { dir: options.dir.clone() }, defaults)?;
            Location::Directory(access::store_dir(&dir, name))
        }
        (None, None, Some(directory)) => Location::Directory(directory.clone()),
        _ => anyhow::bail!("choose the store with exactly one of --workload, --local and --store-dir"),
    })
}

/// Converts `KIND/NAME`, as kubectl accepts or prints it, to the name of a store. Anything else already is such a name.
fn store_name(workload: &str) -> String {
    let Some((kind, name)) = workload.split_once('/') else { return workload.to_owned() };
    let kind = kind.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let kind = match kind.as_str() {
        "deploy" | "deployments" => "deployment",
        "sts" | "statefulsets" => "statefulset",
        "ds" | "daemonsets" => "daemonset",
        "cj" | "cronjobs" => "cronjob",
        "jobs" => "job",
        "po" | "pods" => "pod",
        other => other,
    };
    format!("{kind}.{name}")
}

fn item_operation(command: ItemCommand) -> anyhow::Result<(ItemOperation, File)> {
    Ok(match command {
        ItemCommand::Ls { prefix } => (ItemOperation::List(prefix.unwrap_or_default()), input::empty()?),
        ItemCommand::Get { name } => (ItemOperation::Get(name), input::empty()?),
        ItemCommand::Set { name, file: Some(file), .. } => (ItemOperation::Set(name), input::open(&file)?),
        ItemCommand::Set { name, value, .. } => {
            (ItemOperation::Set(name), input::spool(value.unwrap_or_default().as_bytes())?)
        }
        ItemCommand::Rm { name } => (ItemOperation::Delete(name), input::empty()?),
    })
}

impl Store<'_> {
    /// Runs statements, or the file of `@FILE`.
    fn sql(&self, script: &str, database: &str) -> anyhow::Result<()> {
        match script.strip_prefix('@') {
            Some(file) => self.sql_file(Path::new(file), database, None),
            None => self.print(
                Operation::Sql { database: database.to_owned(), migration: None },
                input::spool(script.as_bytes())?,
            ),
        }
    }

    fn sql_file(&self, file: &Path, database: &str, migration: Option<String>) -> anyhow::Result<()> {
        let operation = Operation::Sql { database: database.to_owned(), migration };
        self.print(operation, input::script(file)?).with_context(|| file.display().to_string())
    }

    /// Writes a backup, which replaces an earlier file only once it is complete.
    fn back_up(&self, file: &Path) -> anyhow::Result<()> {
        let file = std::path::absolute(file)?;
        let is_regular = std::fs::symlink_metadata(&file).ok().is_none_or(|metadata| metadata.is_file());
        anyhow::ensure!(is_regular, "it is not a regular file; use `-` for standard output");

        let partial = tempfile::NamedTempFile::new_in(file.with_file_name("."))?;
        self.execute(Operation::Backup, input::empty()?, partial.reopen()?)?;
        Ok(file_io::rename_durably(partial.as_file(), partial.path(), &file)?)
    }

    /// Prints the output as text. Only a value or a backup that goes to a file or a pipe stays as it is.
    fn print(&self, operation: Operation, input: File) -> anyhow::Result<()> {
        let is_binary = matches!(
            operation,
            Operation::Backup | Operation::Keys(_, ItemOperation::Get(_)) | Operation::Blobs(_, ItemOperation::Get(_))
        );
        let stdout = std::io::stdout();
        if is_binary && !stdout.is_terminal() {
            return self.execute(operation, input, stdout.as_fd().try_clone_to_owned()?.into());
        }

        let (reader, writer) = std::io::pipe()?;
        let printer = std::thread::spawn(move || cli::output::copy_text(&mut BufReader::new(reader)));
        let outcome = self.execute(operation, input, OwnedFd::from(writer).into());
        let printed = printer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        outcome.and(printed.context("cannot print the result"))
    }

    fn execute(&self, operation: Operation, mut input: File, output: File) -> anyhow::Result<()> {
        input.rewind()?;
        let request =
            Request { operation, create: self.create, json: self.json, input_length: input.metadata()?.len() };

        match &self.location {
            Location::Directory(directory) => {
                let running = admin::Target::Directory(std::path::absolute(directory)?).run(request, input, output);
                // The message already includes its causes.
                single_threaded_runtime()?.block_on(running).map_err(anyhow::Error::msg)
            }
            Location::Cluster { target, name, defaults } => {
                let command = [admin::COMMAND.to_owned(), name.clone(), serde_json::to_string(&request)?];
                crate::run_client_command(target, *defaults, async |client| {
                    explain(client.exec((POD, CONTAINER), &command, input, output).await, &client.namespace)
                })
            }
        }
    }
}

/// Converts the exit code and the standard error of the command in the store's pod.
fn explain(outcome: Result<(i32, String), CommandError>, namespace: &str) -> Result<(), CommandError> {
    Err(CommandError::Usage(match outcome {
        Ok((0, _)) => return Ok(()),
        Ok((code, errors)) if errors.is_empty() => format!("the command in pod {POD} failed with exit code {code}"),
        Ok((_, errors)) => errors.trim_end().to_owned(),
        Err(error) if error.is_not_found() => {
            format!(
                "namespace {namespace} has no pod {POD}: it is created when the first pod there needs a default store"
            )
        }
        // Other commands ignore this, but here it can have stopped a script.
        Err(CommandError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {
            "the command was stopped because its output was closed".to_owned()
        }
        Err(error) => return Err(error),
    }))
}
