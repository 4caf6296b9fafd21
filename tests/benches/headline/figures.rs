//! The figures of one binary, and their comparison with those of another.

use std::time::Duration;

/// Change beyond which a figure is marked as worse.
const TOLERANCE: f64 = 0.1;

/// The unit of a figure. More is better only for rates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Milliseconds,
    Megabytes,
    PercentOfCore,
    PerSecond,
}

impl Unit {
    fn format(self, value: f64) -> String {
        match self {
            Self::Milliseconds => format!("{value:.1} ms"),
            Self::Megabytes => format!("{value:.2} MB"),
            Self::PercentOfCore => format!("{value:.2} %"),
            Self::PerSecond => format!("{value:.0}/s"),
        }
    }

    /// Whether a relative change is a regression.
    fn is_worse(self, change: f64) -> bool {
        if self == Self::PerSecond { change < -TOLERANCE } else { change > TOLERANCE }
    }
}

/// A measurement, with its result in each turn.
#[derive(Debug)]
struct Figure {
    name: String,
    unit: Unit,
    turns: Vec<f64>,
}

/// The figures of a binary, in the order of their measurement.
#[derive(Debug, Default)]
pub(super) struct Figures(Vec<Figure>);

impl Figures {
    /// Adds the result of a turn.
    pub(super) fn add(&mut self, name: &str, unit: Unit, value: f64) {
        match self.0.iter_mut().find(|figure| figure.name == name) {
            Some(figure) => figure.turns.push(value),
            None => self.0.push(Figure { name: name.to_owned(), unit, turns: vec![value] }),
        }
    }

    pub(super) fn add_time(&mut self, name: &str, took: Duration) {
        self.add(name, Unit::Milliseconds, took.as_secs_f64() * 1000.0);
    }

    pub(super) fn add_rate(&mut self, name: &str, count: usize, took: Duration) {
        self.add(name, Unit::PerSecond, count as f64 / took.as_secs_f64());
    }

    pub(super) fn add_size(&mut self, name: &str, bytes: u64) {
        self.add(name, Unit::Megabytes, bytes as f64 / 1e6);
    }

    /// Returns a Markdown table. `other` must have the same figures.
    pub(super) fn table(&self, other: Option<&Self>) -> String {
        let width = self.0.iter().map(|figure| figure.name.chars().count()).max().unwrap_or_default();
        let line = |name: &str, cells: &[String]| {
            let cells: Vec<String> = cells.iter().map(|cell| format!(" {cell:>12} |")).collect();
            format!("| {name:width$} |{}\n", cells.concat())
        };
        let heads = ["this build", "other binary", "change"].map(str::to_owned);
        let heads = &heads[..if other.is_some() { heads.len() } else { 1 }];

        let mut table = line("measurement", heads) + &line("---", &vec!["---".to_owned(); heads.len()]);
        for (at, Figure { name, unit, turns }) in self.0.iter().enumerate() {
            let mut cells = vec![unit.format(median(turns))];
            if let Some(before) = other.map(|other| &other.0[at].turns) {
                // Results of the same turn had the same conditions, which cancel out in their ratio.
                let ratios: Vec<f64> = turns.iter().zip(before).map(|(own, other)| own / other).collect();
                let change = median(&ratios) - 1.0;
                let mark = if unit.is_worse(change) { "WORSE " } else { "" };
                cells.extend([unit.format(median(before)), format!("{mark}{:+.0} %", change * 100.0)]);
            }
            table += &line(name, &cells);
        }
        table
    }
}

/// Returns the median of at least one value.
fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}
