//! Deletes spare copies when their time has passed, and finishes what a crash has left of them.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use seam::Task;
use std_ext::error_chain;
use volume_transfer::{CopyState, SpareCopy};

use super::copies::CopyRecords;
use super::{Result, describe_volume, docker_copies};
use crate::context::Context;

/// Maximum interval of the checks while the node has copies. The wall clock can change during a longer sleep.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// Delay after a failed check. The Docker engine, for example, starts a moment after the agent.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Lifetime of a staged copy that no transfer needs, in seconds. Its command may be staging other volumes meanwhile.
const STAGED_SECONDS: i64 = 48 * 3600;

/// Starts the task. It sleeps while the node has no copies.
pub fn start(context: &Arc<Context>) -> Task {
    let context = Arc::clone(context);
    context.seam.clone().spawn("spare copies of volumes", async move {
        let mut has_failed = false;
        loop {
            let outcome = Box::pin(check(&context)).await;
            if let Some(error) = outcome.as_ref().err().filter(|_| !has_failed) {
                tracing::warn!(error = error_chain(&error), "cannot clean up the spare copies of volumes; retrying");
            }
            has_failed = outcome.is_err();

            let has_new_copy = context.transfers.has_new_copy.notified();
            match outcome {
                Ok(None) => has_new_copy.await,
                Ok(Some(delay)) => drop(context.seam.timeout(delay, has_new_copy).await),
                Err(_) => context.seam.sleep(RETRY_DELAY).await,
            }
        }
    })
}

/// Returns the time from which a copy may be deleted. An incomplete one is protected by the lock of its writer.
fn deadline(copy: &SpareCopy) -> i64 {
    match copy.state {
        CopyState::Incomplete => i64::MIN,
        CopyState::Staged | CopyState::Replaced(_) => copy.expiry().unwrap_or(copy.since + STAGED_SECONDS),
    }
}

/// Deletes the copies that are due. Returns the delay until the next check, unless the node has no copies.
async fn check(context: &Context) -> Result<Option<Duration>> {
    let (records, now) = (CopyRecords::of(context), context.seam.now().as_second());
    let mut outcome = docker_copies::recover(context).await;
    let all = records.list().await?;

    for copy in all.iter().map(|record| &record.copy).filter(|copy| deadline(copy) <= now) {
        let name = describe_volume(&copy.volume);
        let Some(_lock) = context.transfers.locks.lock(&name).now_or_never() else { continue };
        let expire = async {
            let Some(record) = records.find(&copy.id).await? else { return Ok(()) };
            let is_due = deadline(&record.copy) <= now && !records.is_needed(&record).await?;
            if is_due { records.delete(&record).await } else { Ok(()) }
        };
        outcome = outcome.and(expire.await);
    }

    let delays = all.iter().map(|record| match u64::try_from(deadline(&record.copy).saturating_sub(now)) {
        Ok(seconds @ 1..) => Duration::from_secs(seconds).min(CHECK_INTERVAL),
        _ => CHECK_INTERVAL,
    });
    outcome.map(|()| delays.min())
}
