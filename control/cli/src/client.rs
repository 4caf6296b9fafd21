//! Connects commands to their cluster, and prints the warnings and failures of their requests.

use std::path::Path;

use api_client::{Client, CommandError, Result};

use crate::arguments::{KubeContext, Target};
use crate::progress::Progress;

/// Connects to the cluster of `target`. `local` is the path of the kubeconfig that `up` writes on this machine.
///
/// # Errors
/// When there is no kubeconfig, or it cannot be used.
pub async fn connect(target: &Target, local: Option<&Path>) -> Result<Client> {
    connect_in(target, &KubeContext::default(), local).await
}

/// Connects like [`connect`], to the cluster of a context.
///
/// # Errors
/// Also when the context does not exist.
pub async fn connect_in(target: &Target, context: &KubeContext, local: Option<&Path>) -> Result<Client> {
    let mut client = Client::from_files(target.kubeconfig.as_deref(), context.context.as_deref(), local).await?;
    if let Some(namespace) = &target.namespace {
        client.namespace.clone_from(namespace);
    }
    Ok(client)
}

/// Connects like [`connect_in`], and runs a command. A closed standard output ends the command without an error.
///
/// # Errors
/// Also when the command fails.
pub async fn with_client<T: Default>(
    target: &Target,
    context: &KubeContext,
    local: Option<&Path>,
    command: impl AsyncFnOnce(&Client) -> Result<T>,
) -> Result<T> {
    let client = connect_in(target, context, local).await?;
    match command(&client).await {
        Err(CommandError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(T::default()),
        result => result,
    }
}

/// Prints a warning of the server to standard error.
pub(crate) fn print_warning(text: &str) {
    Progress::new().print_line(&format!("Warning: {text}"));
}

/// Returns the result of a command that tried `total` objects. Several failures are printed, and then counted.
pub(crate) fn summarize(mut failures: Vec<CommandError>, total: usize) -> Result<()> {
    // Once the output is closed, nobody reads about the rest.
    let closed = failures.iter().position(|error| matches!(error, CommandError::Output(_)));
    match failures.len() {
        0 => Ok(()),
        failed if failed == 1 || closed.is_some() => Err(failures.swap_remove(closed.unwrap_or(0))),
        failed => {
            failures.iter().for_each(|error| crate::output::long_note(&error.to_string()));
            Err(CommandError::PartialFailure(failed, total))
        }
    }
}
