//! Memory, delay and throughput of watches.

use std::time::{Duration, Instant};

use http::Method;

use super::workload::Workload;
use crate::common::load::{drive, send};
use crate::common::memory;
use crate::common::objects::{self, CONFIG_MAPS};
use crate::common::table::{Table, progress};
use crate::common::target::{Request, Target, request};
use crate::common::watchers::Watchers;

/// Pause between two writes whose delay is measured: long enough for all watchers to get the event.
const PACE: Duration = Duration::from_millis(500);
/// Concurrent writers at full speed.
const WRITERS: usize = 16;
/// Time until the server is idle and its memory is read.
const REST: Duration = Duration::from_secs(3);

/// Runs all measurements of watches.
pub(crate) async fn measure(workload: Workload, target: &Target, up: u32, table: &mut Table) -> anyhow::Result<()> {
    let mut connection = target.connect_http1().await?;
    for nth in 0..WRITERS {
        let object = objects::config_map(&format!("watched-{nth:02}"));
        send(&mut connection, request(Method::POST, CONFIG_MAPS, "application/json", object)?).await?;
    }
    for count in workload.watchers {
        let started = Instant::now();
        tokio::time::sleep(REST).await;
        let before = memory::server(up)?;
        progress(&format!("opening {count} watches"));
        let watchers = Watchers::open(target, count, started).await?;
        tokio::time::sleep(REST).await;
        let each = memory::server(up)?.saturating_sub(before) / count as u64;
        table.size(&format!("server's PSS for each of {count} idle watchers"), each, "");
        progress(&format!("{count} watchers, one write after another"));
        // Each round has its own connection, because the server closes idle ones.
        let mut connection = target.connect_http1().await?;
        for _ in 0..workload.paced {
            send(&mut connection, touch(0, started)?).await?;
            tokio::time::sleep(PACE).await;
        }
        watchers.wait_for_events(workload.paced).await?;
        let label = format!("{count} watchers: delay from a write to each watcher's event");
        table.times(&label, &watchers.delays(), "");
        progress(&format!("{count} watchers, {WRITERS} writers"));
        let writes = workload.deliveries / count;
        let from = Instant::now();
        drive(target, WRITERS, writes, move |at| touch(at % WRITERS, started)).await?;
        watchers.wait_for_events(workload.paced + writes).await?;
        let goal = if count >= 10_000 { "100000" } else { "" };
        table.rate(&format!("{count} watchers: events sent, {WRITERS} writers"), writes * count, from.elapsed(), goal);
    }
    Ok(())
}

/// A patch with the time at which it is sent.
fn touch(nth: usize, started: Instant) -> anyhow::Result<Request> {
    let path = format!("{CONFIG_MAPS}/watched-{nth:02}");
    request(Method::PATCH, &path, "application/merge-patch+json", objects::sent(started.elapsed()))
}
