//! Table of results: label, number of samples, rate, median, 99th percentile and goal. Also messages about the progress.

use std::fmt;
use std::fs::Metadata;
use std::time::Duration;

use anyhow::Context;

use super::memory::Memory;

/// Fewest samples for a 99th percentile.
const P99_MIN: usize = 100;

/// Prints the current step.
pub(crate) fn progress(step: &str) {
    eprintln!("  {step}");
}

/// Load averages over 1, 5 and 15 minutes.
pub(crate) fn load_average() -> anyhow::Result<String> {
    let text = std::fs::read_to_string("/proc/loadavg").context("cannot read the load average")?;
    Ok(text.split_whitespace().take(3).collect::<Vec<_>>().join(" "))
}

#[derive(Debug)]
struct Row {
    label: String,
    samples: usize,
    /// Samples per second; empty if they were taken one after another on purpose.
    rate: String,
    median: String,
    p99: String,
    goal: String,
}

/// Rows in the order of the measurements.
#[derive(Debug, Default)]
pub(crate) struct Table(Vec<Row>);

impl Table {
    /// Prints the table, with the load averages at the start and now.
    pub(crate) fn show(&self, load_before: &str) -> anyhow::Result<()> {
        println!("{self}");
        let cores = std::thread::available_parallelism()?;
        println!("{cores} cores; load average {load_before} at the beginning, {} at the end", load_average()?);
        Ok(())
    }

    /// Adds a row of times of serial operations.
    pub(crate) fn times(&mut self, label: &str, samples: &[Duration], goal: &str) {
        self.add_times(label, samples, String::new(), goal);
    }

    /// Adds a row of times of concurrent operations, with their rate.
    pub(crate) fn rates(&mut self, label: &str, samples: &[Duration], took: Duration, goal: &str) {
        self.add_times(label, samples, per_second(samples.len(), took), goal);
    }

    /// Adds a row with only a rate.
    pub(crate) fn rate(&mut self, label: &str, done: usize, took: Duration, goal: &str) {
        let rate = per_second(done, took);
        let (median, p99) = (String::new(), String::new());
        self.0.push(Row { label: label.into(), samples: done, rate, median, p99, goal: goal.into() });
    }

    /// Adds a row with a throughput.
    pub(crate) fn throughput(&mut self, label: &str, bytes: u64, took: Duration) {
        let rate = format!("{:.0} MB/s", bytes as f64 / 1_000_000.0 / took.as_secs_f64());
        let (median, p99, goal) = Default::default();
        self.0.push(Row { label: label.into(), samples: 1, rate, median, p99, goal });
    }

    /// Adds a row with the mean time of an operation.
    pub(crate) fn cost(&mut self, label: &str, samples: usize, each: Duration, goal: &str) {
        let median = format!("{:.1} µs", each.as_secs_f64() * 1_000_000.0);
        let (rate, p99) = (String::new(), String::new());
        self.0.push(Row { label: label.into(), samples, rate, median, p99, goal: goal.into() });
    }

    /// Adds a row with a mean number.
    pub(crate) fn ratio(&mut self, label: &str, total: usize, samples: usize) {
        #[allow(clippy::cast_precision_loss, reason = "counts of a benchmark are far below 2^52")]
        let median = format!("{:.2}", total as f64 / samples as f64);
        let (rate, p99, goal) = Default::default();
        self.0.push(Row { label: label.into(), samples, rate, median, p99, goal });
    }

    /// Adds a row with a size, in bytes.
    pub(crate) fn size(&mut self, label: &str, bytes: u64, goal: &str) {
        let median = if bytes < 1_000_000 { format!("{bytes} B") } else { megabytes(bytes) };
        let (rate, p99) = (String::new(), String::new());
        self.0.push(Row { label: label.into(), samples: 1, rate, median, p99, goal: goal.into() });
    }

    fn add_times(&mut self, label: &str, samples: &[Duration], rate: String, goal: &str) {
        let p99 = if samples.len() >= P99_MIN { format_time(quantile(samples, 99)) } else { String::new() };
        let median = format_time(quantile(samples, 50));
        self.0.push(Row { label: label.into(), samples: samples.len(), rate, median, p99, goal: goal.into() });
    }

    /// Adds the rows of memory: of a cluster after its start, with many pods, and after all pods were deleted.
    pub(crate) fn memory(&mut self, memory: &Memory, with_pods: &Memory, after: &Memory) {
        let rows = [
            ("`bireme up` itself", memory.up, ""),
            ("server", memory.server, "60 MB"),
            ("server, with the history of the serial pods", after.server, ""),
            ("node agent", memory.agent, "40 MB"),
            ("node agent, after the serial pods", after.agent, ""),
            ("zygote, engine preloaded", memory.zygote, ""),
        ];
        rows.iter().for_each(|(label, kib, goal)| self.size(&format!("PSS when idle, {label}"), kib * 1024, goal));
        self.pods(memory, ["", ""]);
        self.pods(with_pods, ["0.3 MB", "0.5 MB"]);
    }

    fn pods(&mut self, memory: &Memory, goals: [&str; 2]) {
        let both = memory.wasm_shim + memory.wasm_worker;
        let rows = [
            ("Linux pod: its shim", memory.linux_shim, goals[0]),
            ("Wasm pod: its shim", memory.wasm_shim, ""),
            ("Wasm pod: its worker, guest included", memory.wasm_worker, ""),
            ("Wasm pod: shim and worker", both, goals[1]),
        ];
        for (label, kib, goal) in rows {
            self.size(&format!("PSS with {} pods, {label}", memory.pods), kib * 1024, goal);
        }
    }

    /// Adds the size of the binary.
    pub(crate) fn binary(&mut self, file: &Metadata) {
        self.size("the binary, stripped", file.len(), "80 MB");
    }
}

/// Percentile of the samples by nearest rank; zero if there are none.
fn quantile(samples: &[Duration], percent: usize) -> Duration {
    let mut sorted = samples.to_vec();
    sorted.sort();
    let rank = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(rank).copied().unwrap_or_default()
}

fn format_time(time: Duration) -> String {
    let milliseconds = time.as_secs_f64() * 1000.0;
    if milliseconds < 10.0 { format!("{milliseconds:.2} ms") } else { format!("{milliseconds:.0} ms") }
}

fn per_second(done: usize, took: Duration) -> String {
    #[allow(clippy::cast_precision_loss, reason = "counts of a benchmark are far below 2^52")]
    let rate = done as f64 / took.as_secs_f64();
    format!("{rate:.0}")
}

fn megabytes(bytes: u64) -> String {
    let (whole, hundredths) = (bytes / 1_000_000, bytes % 1_000_000 / 10_000);
    format!("{whole}.{hundredths:02} MB")
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heads = ["measurement", "n", "per second", "p50", "p99", "goal"].map(str::to_owned);
        let cells = |row: &Row| {
            let Row { label, samples, rate, median, p99, goal } = row;
            [label.clone(), samples.to_string(), rate.clone(), median.clone(), p99.clone(), goal.clone()]
        };
        let lines: Vec<[String; 6]> = std::iter::once(heads).chain(self.0.iter().map(cells)).collect();
        let widths = [0, 1, 2, 3, 4, 5].map(|at| lines.iter().map(|line| line[at].chars().count()).max().unwrap_or(0));
        for (index, line) in lines.iter().enumerate() {
            for (cell, width) in line.iter().zip(widths) {
                write!(f, "| {cell:width$} ")?;
            }
            writeln!(f, "|")?;
            if index == 0 {
                widths.iter().try_for_each(|width| write!(f, "|{}", "-".repeat(width + 2)))?;
                writeln!(f, "|")?;
            }
        }
        Ok(())
    }
}
