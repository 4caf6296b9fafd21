//! Serves the logs of a service or a task.

use futures::StreamExt;
use runtime_contract::logs::Stream;
use serde_json::Value;

use super::{active, search};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::orchestrator::{LogSelection, SwarmKind, TaskLine};
use crate::server::hijack::Framing;
use crate::server::request::Request;
use crate::server::response::{self, Response};

pub(super) async fn logs(engine: &Engine, kind: SwarmKind, object: &Value, request: &Request) -> Result<Response> {
    let (service, task, template) = match kind {
        SwarmKind::Task => {
            (object["ServiceID"].as_str().unwrap_or_default(), Some(search::id(object)), &object["Spec"])
        }
        _ => (search::id(object), None, &object["Spec"]["TaskTemplate"]),
    };
    if template["LogDriver"]["Name"] == "none" {
        return Err(Error::NotImplemented("reading the logs of a service with the driver none".to_owned()));
    }
    if !request.flag("stdout") {
        return Err(Error::unsupported("logs of a service without stdout, which includes its stderr"));
    }

    let selection = LogSelection {
        since: request.time("since")?,
        tail: request.text("tail").parse().ok(),
        follows: request.flag("follow"),
    };
    let mut lines = active(engine)?.logs(service, task, selection).await?;

    let framing = Framing::of(template["ContainerSpec"]["TTY"] == true);
    let (service, has_timestamps, has_details) =
        (service.to_owned(), request.flag("timestamps"), request.flag("details"));
    Ok(response::produced(engine, framing.content_type(request.api_minor), |body| async move {
        while let Some(line) = lines.next().await {
            let TaskLine { task, node, time, text } = line?;
            let mut prefix = if has_timestamps { format!("{time} ") } else { String::new() };
            if has_details {
                prefix += &format!(
                    "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},com.docker.swarm.task.id={task} "
                );
            }

            // The client expects exactly one line in each frame.
            let mut frame = Vec::new();
            framing.append(&mut frame, Stream::Stdout, &[prefix.as_bytes(), &text].concat());
            body.send(frame).await;
        }
        Ok(())
    }))
}
