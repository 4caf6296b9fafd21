//! The headline figures of this build, beside those of another binary: `cargo xtask bench --against BINARY`.
//!
//! Both binaries run at the same time, and take turns of about a second or less. The speed of a shared machine changes
//! from minute to minute, so only measurements that are this close together can be compared.

mod figures;
mod first_start;
mod ingress_node;
mod node;
mod requests;

use std::path::PathBuf;

use anyhow::Context;

use crate::common::measured_binary;
use crate::common::pods::Kind;
use crate::common::table::{load_average, progress};
use crate::support::images::Images;
use crate::workloads::SimulatedCluster;
use figures::Figures;
pub(crate) use ingress_node::IngressNode;

/// Number of pods that are created and scheduled in a turn, and number of such turns.
const PLACED_PODS: usize = 1000;
const PLACING_TURNS: usize = 15;

/// A binary, and its results.
struct Build {
    binary: PathBuf,
    figures: Figures,
}

/// The command line.
struct Options {
    against: Option<PathBuf>,
    rounds: usize,
}

impl Options {
    fn parse(arguments: &[String]) -> anyhow::Result<Self> {
        let mut options = Self { against: None, rounds: 1 };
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

    let binaries = [measured_binary()].into_iter().chain(against);
    let mut builds: Vec<Build> = binaries.map(|binary| Build { binary, figures: Figures::default() }).collect();
    for round in 1..=rounds {
        progress(&format!("round {round} of {rounds}"));
        measure_nodes(&mut builds, &images, &containers)?;
        measure_control_planes(&mut builds)?;
    }

    println!("{}", builds[0].figures.table(builds.get(1).map(|other| &other.figures)));
    println!("Medians of all turns; load average {load_before} at the beginning");
    Ok(())
}

/// Returns the number of each turn with the index of each build. The builds take turns in going first, too.
fn turns(count: usize, builds: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |turn| (0..builds).map(move |at| (turn, (turn + at) % builds)))
}

fn measure_nodes(builds: &mut [Build], images: &Images, containers: &Containers) -> anyhow::Result<()> {
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let measurements = async {
        node::starts(builds).await?;
        node::few_pods(builds, containers).await?;
        first_start::measure(builds, images).await?;
        requests::measure(builds, containers).await?;
        node::many_pods(builds, containers).await
    };
    tasks.block_on(async {
        tokio::select! {
            result = measurements => result,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        }
    })
}

fn measure_control_planes(builds: &mut [Build]) -> anyhow::Result<()> {
    progress("scheduling pods on simulated nodes");
    let clusters = builds.iter().map(|build| SimulatedCluster::start(&build.binary));
    let mut clusters = clusters.collect::<anyhow::Result<Vec<_>>>()?;
    for (_, at) in turns(PLACING_TURNS, builds.len()) {
        builds[at].figures.add_rate("Pods created and scheduled", PLACED_PODS, clusters[at].place(PLACED_PODS)?);
    }
    Ok(())
}
