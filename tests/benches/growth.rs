//! Benchmark of work that grows with the number of objects: the server's CPU time for each of the first applications in a
//! namespace, and for each of the last. The two are equal if nothing searches all objects of a kind.
//!
//! `cargo xtask bench growth` takes about three minutes. An argument names the only scenario to measure, and `BIREME_MEASURED`
//! another binary. There are no nodes, so pods stay pending.

mod scenarios;

use std::ops::Range;
use std::time::{Duration, Instant};

use http::Method;

use crate::common::load::send;
use crate::common::table::{Table, load_average, progress};
use crate::common::target::{Target, request};
use crate::common::{cpu_time, measured_binary};
use crate::support::control_plane::{ControlPlane, Member};
use scenarios::{SCENARIOS, Scenario};

/// Number of applications in each scenario.
const COUNT: usize = 1_000;
/// Number of applications that are measured at the beginning, and at the end.
const SAMPLE: usize = 100;
/// The server is idle when it has used little CPU time for this long. New autoscalers are found once per second.
const IDLE_TIME: Duration = Duration::from_millis(1_200);
/// Maximum CPU time of an idle server in that time.
const IDLE_CPU_MAX: Duration = Duration::from_millis(100);
/// Maximum wait for an idle server.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let names = SCENARIOS.map(|scenario| scenario.name);
    let is_known = arguments.iter().all(|argument| names.contains(&argument.as_str()));
    anyhow::ensure!(is_known, "unknown arguments {arguments:?}: the scenarios are {}", names.join(", "));

    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (before, mut table) = (load_average()?, Table::default());
    let is_wanted = |scenario: &&Scenario| arguments.is_empty() || arguments.iter().any(|name| name == scenario.name);
    for scenario in SCENARIOS.iter().filter(is_wanted) {
        progress(scenario.name);
        let mut member = Member::new();
        member.release = measured_binary();
        let control_plane = ControlPlane::start(vec![member]);
        tasks.block_on(measure(scenario, &control_plane.members[0], &mut table))?;
    }
    table.show(&before)
}

async fn measure(scenario: &Scenario, member: &Member, table: &mut Table) -> anyhow::Result<()> {
    let target = Target::from_kubeconfig(&member.kubeconfig()).await?;
    let server = u32::try_from(member.server().as_raw())?;
    wait_until_idle(server).await?;

    for (label, numbers) in
        [(Some("first"), 0..SAMPLE), (None, SAMPLE..COUNT - SAMPLE), (Some("last"), COUNT - SAMPLE..COUNT)]
    {
        let before = cpu_time::of_process(server)?;
        create(scenario, numbers, &target).await?;
        // Otherwise the delayed work for one sample would count for the next.
        tokio::time::sleep(scenario.delay).await;
        let remark = if wait_until_idle(server).await? { "" } else { ", until the benchmark stopped waiting" };

        let each = (cpu_time::of_process(server)? - before) / u32::try_from(SAMPLE)?;
        if let Some(label) = label {
            table.cost(&format!("{}: CPU time for each of the {label}{remark}", scenario.name), SAMPLE, each, "");
        }
    }
    Ok(())
}

async fn create(scenario: &Scenario, numbers: Range<usize>, target: &Target) -> anyhow::Result<()> {
    let mut connection = target.connect_http1().await?;
    for (path, object) in numbers.flat_map(|number| (scenario.objects)(&format!("app{number}"))) {
        send(&mut connection, request(Method::POST, &path, "application/json", object.to_string())?).await?;
    }
    Ok(())
}

/// Returns false if the server is still busy after [`IDLE_TIMEOUT`].
async fn wait_until_idle(server: u32) -> anyhow::Result<bool> {
    let started = Instant::now();
    while started.elapsed() < IDLE_TIMEOUT {
        let before = cpu_time::of_process(server)?;
        tokio::time::sleep(IDLE_TIME).await;
        if cpu_time::of_process(server)? - before <= IDLE_CPU_MAX {
            return Ok(true);
        }
    }
    Ok(false)
}
