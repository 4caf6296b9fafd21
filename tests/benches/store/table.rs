//! The result table: medians over all rounds, with the goals.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::cluster::Implementation;
use super::load::LoadResult;

const HEADERS: [&str; 9] = ["", "", "a second", "p50", "p99", "p99.9", "CPU each", "written each", "goal"];

/// Values of one round; NaN if not measured.
type Round = [f64; 6];

#[derive(Debug, Default)]
struct Row {
    rounds: Vec<Round>,
    goal: &'static str,
}

/// Rows in order of insertion.
#[derive(Debug, Default)]
pub(crate) struct Table {
    order: Vec<(String, &'static str)>,
    rows: BTreeMap<(String, &'static str), Row>,
}

impl Table {
    fn add(&mut self, name: &str, implementation: &'static str, goal: &'static str, round: Round) {
        let key = (name.to_owned(), implementation);
        if !self.rows.contains_key(&key) {
            self.order.push(key.clone());
        }
        let row = self.rows.entry(key).or_default();
        row.rounds.push(round);
        row.goal = goal;
    }

    /// Adds one round of load.
    #[allow(clippy::cast_precision_loss, reason = "counts of a bench are far below 2^52")]
    pub(crate) fn load(
        &mut self,
        name: &str,
        implementation: Implementation,
        goal: &'static str,
        outcome: &LoadResult,
    ) {
        let count = outcome.latencies.len() as f64;
        let [p50, p99, p999] = percentiles(&outcome.latencies);
        let cpu = outcome.usage.cpu.as_secs_f64() / count;
        let round = [count / outcome.duration.as_secs_f64(), p50, p99, p999, cpu, outcome.usage.written as f64 / count];
        self.add(name, implementation.name(), goal, round);
    }

    /// Adds durations only.
    pub(crate) fn times(
        &mut self,
        name: &str,
        implementation: &'static str,
        goal: &'static str,
        latencies: &[Duration],
    ) {
        let [p50, p99, p999] = percentiles(latencies);
        self.add(name, implementation, goal, [f64::NAN, p50, p99, p999, f64::NAN, f64::NAN]);
    }

    /// Adds a number of bytes only.
    #[allow(clippy::cast_precision_loss, reason = "sizes of a bench are far below 2^52")]
    pub(crate) fn bytes(&mut self, name: &str, implementation: Implementation, goal: &'static str, bytes: u64) {
        self.add(name, implementation.name(), goal, [f64::NAN, f64::NAN, f64::NAN, f64::NAN, f64::NAN, bytes as f64]);
    }
}

/// Percentiles in seconds, by nearest rank.
fn percentiles(latencies: &[Duration]) -> [f64; 3] {
    let mut sorted = latencies.to_vec();
    sorted.sort();
    [500, 990, 999].map(|per_mille| {
        let rank = (sorted.len() * per_mille).div_ceil(1_000).saturating_sub(1);
        sorted.get(rank).map_or(f64::NAN, Duration::as_secs_f64)
    })
}

impl Row {
    fn cells(&self) -> Vec<String> {
        let median = |column: usize| {
            let mut all: Vec<f64> = self.rounds.iter().map(|round| round[column]).collect();
            all.sort_by(f64::total_cmp);
            all[all.len() / 2]
        };
        let time = |seconds: f64| match seconds * 1_000.0 {
            none if none.is_nan() => String::new(),
            few @ 0.0..10.0 => format!("{few:.2} ms"),
            many => format!("{many:.0} ms"),
        };
        let number =
            |number: f64, unit: &str| if number.is_nan() { String::new() } else { format!("{number:.0}{unit}") };
        vec![
            number(median(0), ""),
            time(median(1)),
            time(median(2)),
            time(median(3)),
            number(median(4) * 1_000_000.0, " µs"),
            number(median(5), " B"),
            self.goal.to_owned(),
        ]
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| {} |", HEADERS.join(" | "))?;
        writeln!(f, "|{}", "---|".repeat(HEADERS.len()))?;
        for key in &self.order {
            let cells = self.rows.get(key).map(Row::cells).unwrap_or_default();
            writeln!(f, "| {} | {} | {} |", key.0, key.1, cells.join(" | "))?;
        }
        Ok(())
    }
}
