//! All benchmarks, as one program: `cargo xtask bench NAME [OPTIONS]`. `README.md` in this directory describes them.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "benchmarks print tables and their progress")]

mod common;
#[path = "../support/mod.rs"]
mod support;
#[path = "../../node/network/tests/common/mod.rs"]
#[allow(dead_code, reason = "the tests of the network use the rest")]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a failure ends the benchmark")]
mod test_hosts;

mod api;
mod authorization;
mod cluster;
mod dns;
mod floor;
mod growth;
mod headline;
mod images;
mod ingress;
mod members;
mod policies;
mod requests;
mod routes;
mod sandbox;
mod scheduler;
mod services;
mod store;
mod wasm;
mod workloads;

/// The entry point of a benchmark, which gets the arguments after its name.
type Benchmark = fn(&[String]) -> anyhow::Result<()>;

const BENCHMARKS: [(&str, Benchmark); 19] = [
    ("api", api::run),
    ("authorization", |options| without_options(options, authorization::run)),
    ("cluster", cluster::run),
    ("dns", |options| without_options(options, dns::run)),
    ("floor", floor::run),
    ("growth", growth::run),
    ("headline", headline::run),
    ("images", images::run),
    ("ingress", ingress::run),
    ("members", members::run),
    ("policies", |options| without_options(options, policies::run)),
    ("requests", requests::run),
    ("routes", routes::run),
    ("sandbox", sandbox::run),
    ("scheduler", |options| without_options(options, scheduler::run)),
    ("services", |options| without_options(options, services::run)),
    ("store", store::run),
    ("wasm", wasm::run),
    ("workloads", workloads::run),
];

fn main() -> anyhow::Result<()> {
    // Benchmarks that embed the runtime start this program as its zygote, and to unpack layers.
    if let Some(code) = runtime::roles::run_if_role() {
        std::process::exit(code);
    }

    // Cargo adds `--bench`.
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let Some((_, benchmark)) = BENCHMARKS.iter().find(|(name, _)| arguments.first().is_some_and(|first| first == name))
    else {
        let names = BENCHMARKS.map(|(name, _)| name).join(", ");
        anyhow::bail!("usage: cargo xtask bench NAME [OPTIONS], where NAME is one of {names}");
    };

    crypto::provider().install_default().map_err(|_| anyhow::anyhow!("a TLS provider was installed twice"))?;
    benchmark(&arguments[1..])
}

/// Runs a benchmark that has no options.
fn without_options(options: &[String], benchmark: fn()) -> anyhow::Result<()> {
    anyhow::ensure!(options.is_empty(), "unknown arguments {options:?}: this benchmark has no options");
    benchmark();
    Ok(())
}
