//! `image`: manages the images of nodes, over the API like every other command.

use api_client::{Client, CommandError, Result, empty_request, json_request};
use futures::AsyncBufReadExt;
use futures::future::LocalBoxFuture;
use http::Method;
use serde_json::Value;

use crate::arguments::{Image, ImageCommand, Login};
use crate::get::percent_encode;
use crate::output;
use crate::progress::{Gauge, Progress, Step};

mod list;
mod source;
mod transfer;

/// User name and password for the registry of a reference.
pub type Credentials = Option<(String, String)>;

/// Runs the command. `saved_login` returns the credentials that `docker login` saved for the registry of a reference.
///
/// # Errors
/// When the server or a node refuses, or a file cannot be read or written.
pub fn run<'a>(
    client: &'a Client,
    image: &'a Image,
    saved_login: &'a dyn Fn(&str) -> Result<Credentials>,
) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let nodes = Nodes::find(client, image.node.as_deref()).await?;
        let credentials = |login: &Login, reference: &str| match &login.username {
            Some(name) => Ok(Some((name.clone(), password()?))),
            None => saved_login(reference),
        };
        match &image.command {
            ImageCommand::Ls(options) => list::ls(&nodes, options).await,
            ImageCommand::Inspect(options) => list::inspect(&nodes, options).await,
            ImageCommand::Pull(options) => {
                transfer::pull(&nodes, &options.image, &credentials(&options.login, &options.image)?).await
            }
            ImageCommand::Push(options) => {
                let to = options.to.as_deref().unwrap_or(&options.image);
                transfer::push(&nodes, &options.image, to, &credentials(&options.login, to)?).await
            }
            ImageCommand::Tag(options) => {
                let query =
                    format!("/images/tag?name={}&to={}", percent_encode(&options.image), percent_encode(&options.name));
                nodes.on_each_holder(&options.image, async |node| node.json(Method::POST, &query).await.map(drop)).await
            }
            ImageCommand::Rm(options) => list::rm(&nodes, options).await,
            ImageCommand::Import(options) => transfer::import(&nodes, options).await,
            ImageCommand::Export(options) => transfer::export(&nodes, options).await,
        }
    })
}

fn password() -> Result<String> {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Nodes that a command applies to.
struct Nodes<'a>(Vec<Node<'a>>);

/// A node.
struct Node<'a> {
    client: &'a Client,
    name: String,
}

impl<'a> Nodes<'a> {
    async fn find(client: &'a Client, name_option: Option<&str>) -> Result<Self> {
        let names = match name_option {
            Some(name) => vec![name.to_owned()],
            None => {
                let list = client.json(empty_request(Method::GET, "/api/v1/nodes", "application/json")?).await?;
                let items = list.get("items").and_then(Value::as_array).into_iter().flatten();
                items.filter_map(|node| Some(node.pointer("/metadata/name")?.as_str()?.to_owned())).collect()
            }
        };
        if names.is_empty() {
            return Err(CommandError::Usage("the cluster has no nodes".to_owned()));
        }
        Ok(Self(names.into_iter().map(|name| Node { client, name }).collect()))
    }

    fn are_several(&self) -> bool {
        self.0.len() > 1
    }

    /// Runs a function on each node that has the image. At least one must have it.
    async fn on_each_holder(&self, image: &str, action: impl AsyncFn(&Node<'_>) -> Result<()>) -> Result<()> {
        let mut missing = Some(CommandError::Usage(format!("no node has image {image}")));
        for node in &self.0 {
            match action(node).await {
                Err(error) if error.is_not_found() => missing = missing.and(Some(error)),
                result => {
                    result?;
                    missing = None;
                }
            }
        }
        missing.map_or(Ok(()), Err)
    }

    /// Runs a function on the first node that has the image.
    async fn on_first_holder<T>(&self, image: &str, action: impl AsyncFn(&Node<'_>) -> Result<T>) -> Result<T> {
        let mut missing = CommandError::Usage(format!("no node has image {image}"));
        for node in &self.0 {
            match action(node).await {
                Err(error) if error.is_not_found() => missing = error,
                result => return result,
            }
        }
        Err(missing)
    }
}

impl Node<'_> {
    fn path(&self, rest: &str) -> String {
        format!("/api/v1/nodes/{}/proxy{rest}", self.name)
    }

    async fn json(&self, method: Method, rest: &str) -> Result<Value> {
        self.client.json(empty_request(method, &self.path(rest), "application/json")?).await
    }

    /// Sends a request whose response reports progress, and returns the last line.
    async fn post_with_progress(&self, path: &str, credentials: &Credentials, gauge: &Gauge) -> Result<Value> {
        let body = match credentials {
            Some((username, password)) => serde_json::json!({"username": username, "password": password}),
            None => Value::Null,
        };
        let mut lines =
            self.client.stream(json_request(Method::POST, &self.path(path), "application/json", &body)?).await?;
        let mut line = String::new();
        let mut last = Value::Null;
        while lines.read_line(&mut line).await? > 0 {
            last = serde_json::from_str(&line).unwrap_or_default();
            if let (Some(done), Some(total)) = (last["done"].as_u64(), last["total"].as_u64()) {
                gauge.set_bytes(done, total);
            }
            line.clear();
        }
        match (last["error"].as_str(), last["code"].as_u64()) {
            (Some(message), code) => {
                let code = code.and_then(|code| u16::try_from(code).ok()).unwrap_or_default();
                let reason = last["reason"].as_str().unwrap_or_default().to_owned();
                Err(CommandError::Server { reason, message: message.to_owned(), code })
            }
            (None, _) if last.get("done").is_some() || last.is_null() => {
                Err(CommandError::Unreachable(format!("node {} closed the connection early", self.name)))
            }
            (None, _) => Ok(last),
        }
    }
}

/// Starts a step on a node. The name of the node is shown only if there are several.
fn step(progress: &Progress, nodes: &Nodes<'_>, node: &Node<'_>, what: &str) -> Step {
    if nodes.are_several() { progress.step(&format!("{what} on {}", node.name)) } else { progress.step(what) }
}

/// Prints a line of the result.
fn print_line(text: &str) -> Result<()> {
    Ok(output::line(text)?)
}
