//! Metrics of this process, under the names that all Prometheus clients use.

use std::fmt;

use nix::sys::resource::{Resource, getrlimit};
use nix::unistd::{SysconfVar, sysconf};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// Reads `/proc` each time it is collected.
#[derive(Debug)]
pub(super) struct ProcessCollector;

/// Values from `/proc/self/stat`.
struct Reading {
    cpu_seconds: f64,
    start_seconds: f64,
    virtual_bytes: f64,
    resident_bytes: f64,
}

impl Collector for ProcessCollector {
    /// A value that the system doesn't provide is left out.
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if let Some(reading) = read() {
            let cpu = ConstCounter::new(reading.cpu_seconds);
            encode_metric(
                &mut encoder,
                "process_cpu_seconds",
                "Total user and system CPU time spent in seconds",
                &cpu,
            )?;
            let start = ConstGauge::new(reading.start_seconds);
            encode_metric(
                &mut encoder,
                "process_start_time_seconds",
                "Start time of the process since 1970 in seconds",
                &start,
            )?;
            let resident = ConstGauge::new(reading.resident_bytes);
            encode_metric(&mut encoder, "process_resident_memory_bytes", "Resident memory size in bytes", &resident)?;
            let virtual_memory = ConstGauge::new(reading.virtual_bytes);
            encode_metric(
                &mut encoder,
                "process_virtual_memory_bytes",
                "Virtual memory size in bytes",
                &virtual_memory,
            )?;
        }
        if let Ok(descriptors) = std::fs::read_dir("/proc/self/fd") {
            // The directory that is being read is one of the descriptors.
            let descriptors = i64::try_from(descriptors.count().saturating_sub(1)).unwrap_or(i64::MAX);
            encode_metric(
                &mut encoder,
                "process_open_fds",
                "Number of open file descriptors",
                &ConstGauge::new(descriptors),
            )?;
        }
        if let Ok((limit, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
            let limit = ConstGauge::new(i64::try_from(limit).unwrap_or(i64::MAX));
            encode_metric(&mut encoder, "process_max_fds", "Maximum number of open file descriptors", &limit)?;
        }
        Ok(())
    }
}

fn encode_metric(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    metric: &impl EncodeMetric,
) -> fmt::Result {
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

/// See `proc_pid_stat(5)`. Fields count from 1; the third is the first one after the name, which may contain anything.
fn read() -> Option<Reading> {
    const FIRST: usize = 3;
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
    let field = |number: usize| fields.get(number - FIRST)?.parse::<f64>().ok();
    let boot = std::fs::read_to_string("/proc/stat").ok()?;
    let boot: f64 = boot.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    let ticks = system(SysconfVar::CLK_TCK)?;
    Some(Reading {
        cpu_seconds: (field(14)? + field(15)?) / ticks,
        start_seconds: boot + field(22)? / ticks,
        virtual_bytes: field(23)?,
        resident_bytes: field(24)? * system(SysconfVar::PAGE_SIZE)?,
    })
}

fn system(constant: SysconfVar) -> Option<f64> {
    sysconf(constant).ok().flatten().and_then(|value| i32::try_from(value).ok()).map(f64::from)
}
