//! The processes of a container and their use of resources: `docker top` and `docker stats`.

use std::sync::Arc;
use std::time::Duration;

use runtime_contract::{ContainerUsage, Runtime};
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::request::Request;
use super::response::{self, JSON, Response};
use super::system::{cpu_count, memory_total};
use crate::containers::{Container, ContainerRecord};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::time;

/// Time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest run of `ps`.
const PS_TIMEOUT: Duration = Duration::from_secs(30);
/// Nanoseconds in a unit of `/proc/stat` (`USER_HZ` is 100 on all supported architectures).
const TICK: u64 = 10_000_000;

/// Runs the node's `ps`, as Docker does: clients pass options of that program.
pub(super) async fn top(engine: &Engine, container: &Container, request: &Request) -> Result<Response> {
    let run = container.running()?;
    let pids =
        engine.runtime.container_processes(&run.container).await.map_err(Error::runtime("list the processes"))?;

    let options = Some(request.text("ps_args")).filter(|options| !options.is_empty()).unwrap_or("-ef");
    let mut ps = tokio::process::Command::new("ps");
    let output =
        tokio::time::timeout(PS_TIMEOUT, ps.args(options.split_whitespace()).kill_on_drop(true).output()).await;
    let output =
        output.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(Error::system("run ps, of the package procps"))?;
    if !output.status.success() {
        return Err(Error::Invalid(format!(
            "ps: {}",
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()
        )));
    }

    let text = String::from_utf8_lossy(&output.stdout);
    let mut lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let titles = lines.next().unwrap_or_default();
    let column = titles.iter().position(|title| *title == "PID");
    let column = column.ok_or_else(|| Error::invalid("options of ps", options, "that they show the column PID"))?;

    let is_own =
        |words: &Vec<&str>| words.get(column).and_then(|pid| pid.parse().ok()).is_some_and(|pid| pids.contains(&pid));
    let row = |words: Vec<&str>| {
        let (first, command) = words.split_at(titles.len().min(words.len()) - 1);
        first.iter().map(|word| (*word).to_owned()).chain([command.join(" ")]).collect::<Vec<_>>()
    };
    Ok(response::ok(&json!({"Titles": titles, "Processes": lines.filter(is_own).map(row).collect::<Vec<_>>()})))
}

pub(super) fn stats(engine: &Arc<Engine>, container: Arc<Container>, request: &Request) -> Response {
    let (is_stream, is_one_shot, shared) =
        (request.flag_or("stream", true), request.flag("one-shot"), Arc::clone(engine));
    response::produced(engine, JSON, move |body| async move {
        let mut earlier = None;
        while let record = container.record()
            && !record.is_removed
        {
            let mut sample = sample(&shared, &record).await;
            // Clients compute the share of CPU from two samples.
            let is_ready = is_stream || is_one_shot || earlier.is_some() || record.state.run.is_none();
            let current = (sample["read"].clone(), sample["cpu_stats"].clone());
            (sample["preread"], sample["precpu_stats"]) =
                earlier.replace(current).unwrap_or_else(|| (time::format(0).into(), cpu(None)));

            if is_ready {
                body.send(response::line(&sample)).await;
            }
            if is_ready && !is_stream {
                break;
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        Ok(())
    })
}

async fn sample(engine: &Engine, record: &ContainerRecord) -> Value {
    let measured =
        async { engine.runtime.usage(&record.state.run.as_ref()?.sandbox).await.ok()?.containers.pop() }.await;
    let mut sample = json!({
        "id": record.id,
        "name": format!("/{}", record.name),
        "os_type": "linux",
        "read": time::format(if measured.is_some() { time::now() } else { 0 }),
        "cpu_stats": cpu(measured.as_ref()),
        "memory_stats": {},
        "pids_stats": {},
        "blkio_stats": {},
    });
    let (Some(ContainerUsage { usage, io, .. }), Some(run)) = (&measured, &record.state.run) else { return sample };

    let inactive = usage.memory_usage.saturating_sub(usage.memory_working_set);
    sample["memory_stats"] = json!({
        "usage": usage.memory_usage,
        "limit": Some(record.host_config.memory).filter(|limit| *limit > 0).unwrap_or_else(memory_total),
        "stats": {"anon": usage.rss, "file": usage.cache, "inactive_file": inactive, "pgfault": usage.page_faults, "pgmajfault": usage.major_page_faults},
    });
    sample["pids_stats"] = json!({"current": usage.pids});

    let entries = io.iter().flat_map(|device| {
        let entry = |operation, bytes| json!({"op": operation, "value": bytes});
        [entry("read", device.counts.read_bytes), entry("write", device.counts.written_bytes)]
    });
    sample["blkio_stats"] = json!({"io_service_bytes_recursive": entries.collect::<Vec<_>>()});

    let interfaces = if run.netns.is_some() { runtime_contract::traffic::of_process(run.pid) } else { Vec::new() };
    let networks = interfaces.into_iter().map(|interface| {
        let counters = [("rx", interface.received), ("tx", interface.sent)].into_iter().flat_map(|(direction, it)| {
            let counters =
                [("bytes", it.bytes), ("packets", it.packets), ("errors", it.errors), ("dropped", it.dropped)];
            counters.map(|(name, count)| (format!("{direction}_{name}"), count.into()))
        });
        (interface.name, counters.collect_btree::<Map<_, _>>().into())
    });
    sample["networks"] = networks.collect_btree::<Map<_, _>>().into();
    sample
}

fn cpu(measured: Option<&ContainerUsage>) -> Value {
    let Some(ContainerUsage { usage, .. }) = measured else { return json!({"cpu_usage": {"total_usage": 0}}) };
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    // The first line has the times of all CPUs; the later two columns are parts of the first eight.
    let ticks: u64 = stat.split_whitespace().skip(1).take(8).filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    json!({
        "cpu_usage": {"total_usage": usage.cpu_nanos},
        "system_cpu_usage": ticks.saturating_mul(TICK),
        "online_cpus": cpu_count(),
        "throttling_data": {
            "periods": usage.cpu_periods,
            "throttled_periods": usage.cpu_throttled_periods,
            "throttled_time": usage.cpu_throttled_nanos,
        },
    })
}
