//! Transfers images to nodes and from them.

use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::PermissionsExt;

use api_client::{CommandError, Result, empty_request};
use futures::AsyncReadExt;
use futures::future::join_all;
use http::Method;
use serde_json::Value;

use super::source::Source;
use super::{Credentials, Nodes, print_line, step};
use crate::arguments::{Export, Import};
use crate::get::percent_encode;
use crate::progress::{Gauge, Progress, Step};

/// Bytes written at a time.
const BUFFER_SIZE: usize = 1 << 17;

/// Pulls an image on every node.
pub(super) async fn pull(nodes: &Nodes<'_>, image: &str, credentials: &Credentials) -> Result<()> {
    let progress = Progress::new();
    for node in &nodes.0 {
        let step = step(&progress, nodes, node, &format!("pulling {image}"));
        let pulled = node
            .post_with_progress(&format!("/images/pull?name={}", percent_encode(image)), credentials, &step.gauge())
            .await;
        finish_step(step, &pulled, "");
        print_line(pulled?.pointer("/image/id").and_then(Value::as_str).unwrap_or_default())?;
    }
    Ok(())
}

/// Pushes an image from the first node that has it.
pub(super) async fn push(nodes: &Nodes<'_>, image: &str, to: &str, credentials: &Credentials) -> Result<()> {
    let progress = Progress::new();
    let query = format!("/images/push?name={}&to={}", percent_encode(image), percent_encode(to));
    let pushed = nodes.on_first_holder(image, async |node| {
        let step = step(&progress, nodes, node, &format!("pushing {to}"));
        let outcome = node.post_with_progress(&query, credentials, &step.gauge()).await;
        finish_step(step, &outcome, "");
        outcome
    });
    print_line(pushed.await?["pushed"].as_str().unwrap_or_default())
}

/// Sends a file to every node, which imports its images.
pub(super) async fn import(nodes: &Nodes<'_>, options: &Import) -> Result<()> {
    let progress = Progress::new();
    let mut source = Source::open(&options.file)?;
    let name = options.name.as_ref().map(|name| format!("?name={}", percent_encode(name))).unwrap_or_default();
    let step = progress.step(&format!("importing {}", options.file.display()));
    let gauge = step.gauge();
    let total = source.length.unwrap_or_default();
    let streams = source.share(nodes.0.len(), move |transferred| gauge.set_bytes(transferred, total))?;
    let uploads = nodes.0.iter().zip(streams).map(|(node, stream)| {
        let path = node.path(&format!("/images/archive{name}"));
        async move { node.client.upload(&path, stream).await }
    });
    let outcomes = join_all(uploads).await;
    let source_result = source.finish().await;
    let outcome = source_result.and_then(|()| outcomes.into_iter().collect::<Result<Vec<Value>>>());
    finish_step(step, &outcome, "");
    let images = outcome?;
    let references = images.first().and_then(Value::as_array).into_iter().flatten();
    references.filter_map(|image| image["reference"].as_str()).try_for_each(print_line)
}

fn finish_step<T>(step: Step, result: &Result<T>, message: &str) {
    if result.is_ok() {
        step.done(message);
    } else {
        step.failed();
    }
}

/// Exports images of the first node that has them, to standard output or to a file. The file appears only when it is
/// complete.
pub(super) async fn export(nodes: &Nodes<'_>, options: &Export) -> Result<()> {
    if options.output.is_none() && io::stdout().is_terminal() {
        return Err(CommandError::Usage(
            "cannot write an archive to a terminal: pass --output, or redirect standard output".to_owned(),
        ));
    }
    let names: Vec<String> = options.images.iter().map(|image| format!("name={}", percent_encode(image))).collect();
    let query = format!("/images/archive?{}", names.join("&"));
    let all = options.images.join(", ");
    let archive = nodes.on_first_holder(&all, async |node| {
        node.client.stream(empty_request(Method::GET, &node.path(&query), "application/x-tar")?).await
    });
    let mut archive = Box::pin(archive.await?);
    let progress = Progress::new();
    let step = progress.step(&format!("exporting {all}"));
    let Some(path) = &options.output else {
        let copied = copy(&mut archive, &mut io::stdout(), &step.gauge()).await;
        finish_step(step, &copied, "");
        return copied;
    };
    let failed = |error| CommandError::File(path.clone(), error);
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(std::path::Path::new("."));
    // The user's umask applies, as for every file that a command writes.
    let mode = std::fs::Permissions::from_mode(0o666);
    let mut file = tempfile::Builder::new().permissions(mode).tempfile_in(folder).map_err(failed)?;
    let copied = copy(&mut archive, file.as_file_mut(), &step.gauge()).await;
    let written = copied.and_then(|()| file.persist(path).map(drop).map_err(|error| failed(error.error)));
    finish_step(step, &written, &path.display().to_string());
    written
}

async fn copy(from: &mut (impl futures::AsyncRead + Unpin), to: &mut impl Write, gauge: &Gauge) -> Result<()> {
    let mut buffer = vec![0; BUFFER_SIZE];
    let mut total = 0;
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return Ok(to.flush()?);
        }
        to.write_all(&buffer[..count])?;
        total += count as u64;
        gauge.set_bytes(total, 0);
    }
}
