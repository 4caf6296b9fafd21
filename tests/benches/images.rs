//! Benchmark of images and streams: an image of 300 MB, pulled from a local registry and unpacked, compared with containerd and
//! with skopeo and umoci; its import from an archive, compared with containerd; exec, port-forward and logs of containers; and
//! the memory for all of them.
//!
//! `cargo xtask bench images` takes some minutes and needs root, an otherwise idle machine, and Debian's packages `containerd`,
//! `skopeo` and `umoci`. `--quick` is a short run with 20 MB, which only shows that the benchmark works.

mod imports;
mod other_tools;
mod peak;
mod streams;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use registry_client::{BlobStore, ClientConfig, Digest};
use runtime::images::ImageStore;
use runtime_contract::privileges::Privileges;
use tokio::runtime::Runtime;

use crate::common::table::{Table, load_average, progress};
use crate::support::debian_registry::DebianRegistry;
use crate::support::images::Images;
use crate::support::tarball::{Entry, gzip_image_of};
use imports::ImportNode;
use other_tools::{Containerd, Umoci};

/// Pulls and imports by each program.
const ROUNDS: usize = 5;
/// Number of layers, and size of their files in bytes.
const LAYERS: usize = 6;
const FILE: usize = 48 << 10;

/// Size of a run.
#[derive(Clone, Copy, Debug)]
struct Workload {
    /// Compressed size of the image.
    megabytes: usize,
    streams: streams::Workload,
}

impl Workload {
    /// A full run.
    const FULL: Self =
        Self { megabytes: 300, streams: streams::Workload { commands: 200, idle: 2_000, bytes: 1 << 30 } };
    /// A short run, which only shows that the benchmark works.
    const QUICK: Self = Self { megabytes: 20, streams: streams::Workload { commands: 3, idle: 5, bytes: 1 << 24 } };
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let mut workload = Workload::FULL;
    for argument in arguments {
        anyhow::ensure!(argument == "--quick", "unknown argument {argument:?}: there is only --quick");
        workload = Workload::QUICK;
    }
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "layers need root: run the bench as root");
    let (before, mut table) = (load_average()?, Table::default());
    let tasks = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    // This comes first, while the process is small, because its memory counts as the agent's.
    tasks.block_on(streams::measure(workload.streams, &Images::serve().busybox(), &mut table))?;
    measure_images(workload.megabytes, &tasks, &mut table)?;
    table.show(&before)?;
    Ok(())
}

/// Measures pulls and imports by all programs in turn, and the memory of a node.
fn measure_images(megabytes: usize, tasks: &Runtime, table: &mut Table) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    progress(&format!("making an image of {megabytes} MB"));
    let registry = DebianRegistry::open();
    let image = {
        let blobs = BlobStore::open(&folder.path().join("made"))?;
        registry.add_image("bench", &blobs, &build_image(&blobs, megabytes << 20))
    };
    std::fs::remove_dir_all(folder.path().join("made"))?;
    let (containerd, umoci) = (Containerd::start(folder.path())?, Umoci::new(folder.path()));
    let mut pulls = [const { Vec::new() }; 3];
    for round in 1..=ROUNDS {
        progress(&format!("pull {round} of {ROUNDS}"));
        pulls[0].push(tasks.block_on(pull(&folder.path().join("bireme"), &image))?);
        pulls[1].push(containerd.pull(&image)?);
        pulls[2].push(umoci.pull(&image)?);
    }
    progress("starting a node");
    let (node, archive) = (ImportNode::start(&image)?, folder.path().join("archive.tar"));
    let memory = node.memory(&archive)?;
    let imports = node.times(&archive, || containerd.import(&archive, &image))?;
    let containerd_version = containerd.version()?;
    for (program, times) in ["bireme", &containerd_version, &umoci.version()?].into_iter().zip(&pulls) {
        table.times(&format!("pull and unpack {megabytes} MB in {LAYERS} layers, {program}"), times, "");
    }
    for (program, times) in ["bireme", &containerd_version].into_iter().zip(&imports) {
        table.times(&format!("import from an archive of an OCI layout, {program}"), times, "");
    }
    for (state, bytes) in memory {
        table.size(&format!("memory of the node's processes, {state}"), bytes, "");
    }
    Ok(())
}

/// Builds an image with a compressed size of about `compressed` bytes. Half of each file is text, half random bytes.
fn build_image(blobs: &BlobStore, compressed: usize) -> Digest {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut file = |path: String| {
        let mut content = Vec::with_capacity(FILE);
        while content.len() < FILE / 2 {
            // xorshift (Marsaglia 2003).
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            content.extend_from_slice(&state.to_le_bytes());
        }
        content.extend(b"a line of text as many files have them\n".iter().cycle().take(FILE / 2));
        Entry::file(&path, &content)
    };
    // The text compresses to almost nothing.
    let files = compressed / (FILE / 2) / LAYERS;
    let layers: Vec<Vec<Entry>> = (0..LAYERS)
        .map(|layer| (0..files).map(|number| file(format!("usr/{layer}/{}/{number}", number % 50))).collect())
        .collect();
    gzip_image_of(blobs, &layers)
}

/// Pulls and unpacks an image into an empty store, and returns the time.
async fn pull(dir: &Path, image: &str) -> anyhow::Result<Duration> {
    let exe = std::env::current_exe()?;
    let (state, compiled, registry) = (dir.join("images"), dir.join("compiled"), ClientConfig::default());
    std::fs::create_dir_all(dir)?;
    let store = Arc::new(ImageStore::open(&state, &compiled, &exe, registry, Privileges::Root, None)?);
    let started = Instant::now();
    store.pull(image, None, None, None).await?;
    let took = started.elapsed();
    std::fs::remove_dir_all(dir)?;
    Ok(took)
}
