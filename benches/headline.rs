//! The headline figures of this build, beside those of another binary: `cargo xtask bench --against BINARY`.
//!
//! The binaries take turns, so that a change in the machine's load affects both. Each figure is the median of its rounds.

mod figures;
mod node;
mod requests;

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::common::pods::Kind;
use crate::common::table::{load_average, progress};
use crate::support::BIREME;
use crate::support::images::Images;
use crate::workloads;
use figures::{Figures, Unit};

/// Number of rounds with which two binaries take less than ten minutes on two cores.
const DEFAULT_ROUNDS: usize = 3;

/// The command line.
struct Options {
    against: Option<PathBuf>,
    rounds: usize,
}

impl Options {
    fn parse(arguments: &[String]) -> anyhow::Result<Self> {
        let mut options = Self { against: None, rounds: DEFAULT_ROUNDS };
        let mut words = arguments.iter();
        while let Some(name) = words.next() {
            match (name.as_str(), words.next()) {
                ("--against", Some(path)) => {
                    options.against = Some(std::fs::canonicalize(path).with_context(|| format!("cannot find {path}"))?);
                }
                ("--rounds", Some(count)) => {
                    let rounds = count.parse().ok().filter(|rounds| *rounds > 0);
                    options.rounds = rounds.with_context(|| format!("{count:?} is not a number of rounds"))?;
                }
                _ => anyhow::bail!("unknown argument {name:?}: there are --against BINARY and --rounds COUNT"),
            }
        }
        Ok(options)
    }
}

/// The containers that the measurements run.
struct Containers {
    /// Reference of the Wasm component that serves HTTP.
    guest: String,
    wasm: Kind,
    linux: Kind,
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let Options { against, rounds } = Options::parse(arguments)?;
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "pods need root: run the benchmark as root");
    let images = Images::serve();
    let guest = images.guest("http-cases");
    let containers = Containers { wasm: Kind::wasm(&guest), linux: Kind::linux(&images.busybox()), guest };
    let load_before = load_average()?;

    let (mut own, mut other) = (Figures::default(), Figures::default());
    for round in 1..=rounds {
        let turns = against.as_deref().map(|binary| (binary, &mut other));
        for (binary, figures) in turns.into_iter().chain([(Path::new(BIREME), &mut own)]) {
            progress(&format!("round {round} of {rounds}: {}", binary.display()));
            measure(binary, &containers, figures)?;
        }
    }

    println!("{}", own.table(against.map(|_| &other)));
    println!("Medians of {rounds} rounds; load average {load_before} at the beginning");
    Ok(())
}

/// Measures each figure of a binary once.
fn measure(binary: &Path, containers: &Containers, figures: &mut Figures) -> anyhow::Result<()> {
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tasks.block_on(async {
        let measurements = async {
            node::few_pods(binary, containers, figures).await?;
            requests::measure(binary, containers, figures).await?;
            node::many_pods(binary, containers, figures).await
        };
        tokio::select! {
            result = measurements => result,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        }
    })?;

    figures.add("Pods created and scheduled", Unit::PerSecond, workloads::placing_rate(binary)?);
    Ok(())
}
