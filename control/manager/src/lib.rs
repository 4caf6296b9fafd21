//! The controller manager: one work queue and one runner for all controllers and the scheduler.
//!
//! The runner follows the watch events, queues the keys that they affect, calls the pure decision functions, and
//! executes the results through the server's verbs. It only runs on the leader, and stops when leadership ends. The
//! store rejects what was decided under an older epoch.

mod autoscaling;
mod batches;
mod clock_jumps;
mod events;
mod metrics;
mod pending_pods;
mod queue;
mod runner;
mod scheduling;
mod terminating;

use std::sync::Arc;

use api::kind::Kind;
use api::meta::Epoch;
use api::plugins::SchedulingPlugin;
use api::verbs::Verbs;
use futures::future::BoxFuture;
use seam::Seam;
use tokio::sync::watch;

/// Plugins that take part in scheduling, in their order.
pub type SchedulingPlugins = Arc<[Arc<dyn SchedulingPlugin>]>;

/// Runs until the sender of `leadership` is dropped, with a new runner for each term in which this member leads.
/// `kinds` are the kinds that the cluster serves, and `plugins` take part in scheduling.
pub fn run(
    verbs: Arc<dyn Verbs>,
    kinds: &'static [Arc<Kind>],
    mut leadership: watch::Receiver<Option<Epoch>>,
    seam: Seam,
    plugins: watch::Receiver<SchedulingPlugins>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let metrics = metrics::ManagerMetrics::new(seam.metrics());
        loop {
            let epoch = *leadership.borrow_and_update();
            let changed = async {
                loop {
                    if leadership.changed().await.is_err() {
                        return false;
                    }
                    if *leadership.borrow_and_update() != epoch {
                        return true;
                    }
                }
            };
            let term = async {
                match epoch {
                    Some(epoch) => {
                        let mut runner =
                            runner::Runner::new(Arc::clone(&verbs), kinds, epoch, seam.clone(), metrics.clone());
                        runner.plugins = plugins.clone();
                        let autoscaling = autoscaling::run(Arc::clone(&verbs), kinds, epoch, seam.clone());
                        tokio::join!(runner.run(), autoscaling);
                    }
                    None => std::future::pending().await,
                }
            };
            metrics.reset();
            tokio::select! {
                is_changed = changed => if !is_changed { return },
                () = term => {}
            }
        }
    })
}
