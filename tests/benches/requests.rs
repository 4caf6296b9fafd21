//! The CPU time of a request on each path through Wasm, beside a peer: `cargo xtask bench requests [COMPONENT...]`.
//!
//! It needs root, `nginx`, `redis-server`, `wasmtime` and `wrk`. Each further component gets a row through the Ingress.

mod load;
mod site;

use std::path::Path;

use anyhow::Context;

use crate::common::table::progress;
use load::{Endpoint, Workload};
use site::Site;

/// Turns of each side of a row.
const ROUNDS: usize = 5;

/// Two ways to get the same response.
struct Row {
    name: String,
    workload: Workload,
    own: Endpoint,
    peer: Endpoint,
}

/// Runs the benchmark.
pub(crate) fn run(components: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "a node needs root: run the benchmark as root");
    let mut site = Site::start()?;
    let rows = rows(&mut site, components)?;

    println!(
        "{:<44} {:>10} {:>9} {:>7} {:>11} {:>9}",
        "CPU time per request", "Bireme", "peer", "ratio", "requests/s", "peer"
    );
    for row in rows {
        let turn = |_| Ok([row.own.measure(&row.workload)?, row.peer.measure(&row.workload)?]);
        // The first turn warms both up.
        let turns = (0..=ROUNDS).map(turn).collect::<anyhow::Result<Vec<_>>>().with_context(|| row.name.clone())?;
        let median = |figure: fn(&[load::Figures; 2]) -> f64| {
            let mut values: Vec<f64> = turns[1..].iter().map(figure).collect();
            values.sort_by(f64::total_cmp);
            values[ROUNDS / 2]
        };
        println!(
            "{:<44} {:>7.1} µs {:>6.1} µs {:>7.2} {:>11.0} {:>9.0}",
            row.name,
            median(|[own, _]| own.cpu_micros),
            median(|[_, peer]| peer.cpu_micros),
            median(|[own, peer]| peer.cpu_micros / own.cpu_micros),
            median(|[own, _]| own.rate),
            median(|[_, peer]| peer.rate),
        );
    }
    println!(
        "Medians of {ROUNDS} turns. The ratio is that of the requests per CPU second of all processes on the path."
    );
    Ok(())
}

/// Starts the servers of all rows.
fn rows(site: &mut Site, components: &[String]) -> anyhow::Result<Vec<Row>> {
    let fixture = |name: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("samples/fixtures/{name}.wasm"));
    let mut rows = Vec::new();
    let mut add = |name: &str, workload: &Workload, own: &Endpoint, peer: &Endpoint| {
        rows.push(Row { name: name.to_owned(), workload: workload.clone(), own: own.clone(), peer: peer.clone() });
    };
    let get = Workload::get("/you");

    progress("starting servers");
    let rust = fixture("http-cases");
    let (pod, served) = (site.pod("rust", &rust, &[])?, site.wasmtime(&rust, &[])?);
    let (own, peer) = (site.ingress("rust", "rust", &pod, &[])?, site.nginx(&served, "")?);
    add("Through the Ingress to Rust", &get, &own, &peer);
    add("The same with one connection", &Workload { connections: 1, ..get.clone() }, &own, &peer);
    add("The same with 20 headers", &Workload { headers: 20, ..get.clone() }, &own, &peer);
    add("The same with a body of 2 kB both ways", &Workload::post("/echo", 2000), &own, &peer);
    add("The same with a response of 1 MiB", &Workload::get("/large"), &own, &peer);
    add("Directly to Rust", &get, &pod, &served);

    for (number, file) in components.iter().map(Path::new).enumerate() {
        let name = format!("extra{number}");
        let (pod, served) = (site.pod(&name, file, &[])?, site.wasmtime(file, &["-Sp3"])?);
        let (own, peer) = (site.ingress(&name, &name, &pod, &[])?, site.nginx(&served, "")?);
        add(&format!("Through the Ingress to {}", file.file_name().unwrap_or_default().display()), &get, &own, &peer);
    }

    let caller = site.pod("caller", &rust, &[("outgoing-hosts", "rust:80")])?;
    let reusing = site.wasmtime(&rust, &["--max-instance-reuse-count", "10000"])?;
    let own = caller.calling(&pod).at("/call?rust:80;body");
    let peer = reusing.calling(&served).at(&format!("/call?{};body", served.address));
    add("From one component to another", &Workload::get(""), &own, &peer);

    let preview3 = fixture("preview3-http");
    add("Directly to WASI 0.3", &get, &site.pod("p3", &preview3, &[])?, &site.wasmtime(&preview3, &["-Sp3"])?);

    let (backend, filter) = (site.backend("web")?, site.pod("filter", &fixture("filter-cases"), &[])?);
    let checked = site.nginx(&backend, "auth_request /auth;")?;
    let annotations = [("filters", "filter"), ("request-only-filters", "filter")];
    add("A filter, against auth_request", &get, &site.ingress("checked", "web", &filter, &annotations[..1])?, &checked);
    add("The same, request-only", &get, &site.ingress("quick", "web", &filter, &annotations)?, &checked);
    add("The proxy alone", &get, &site.ingress("web", "web", &backend, &[])?, &site.nginx(&backend, "")?);

    let [store, redis] = site.stores(&fixture("storage-http"))?;
    add("Default store against Redis: durable write", &Workload::post("/kv/set/default/key", 100), &store, &redis);
    add("Default store against Redis: read", &Workload::get("/kv/get/default/key"), &store, &redis);
    Ok(rows)
}
