//! Clients of Services whose pods are started by them, as the cluster needs to know them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// Clients that wait for the pods of one Service. Further ones are refused.
const WAITING_MAX: usize = 1024;
/// Time after which it is worth to report that a Service is still in use.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// Times from another process that are closer than this are the same, because they went through the wall clock.
const PRECISION: Duration = Duration::from_secs(1);

/// Namespace and name of a Service.
type ServiceName = (String, String);

#[derive(Debug)]
struct Usage {
    waiting: usize,
    last: Instant,
}

/// Use of Services, shared by all workers.
#[derive(Clone, Debug)]
pub struct Activity {
    services: Arc<Mutex<BTreeMap<ServiceName, Usage>>>,
    changes: Arc<watch::Sender<()>>,
}

impl Default for Activity {
    fn default() -> Self {
        Self { services: Arc::default(), changes: Arc::new(watch::Sender::new(())) }
    }
}

/// A client that waits. Dropped when it goes on or gives up.
#[derive(Debug)]
pub struct Waiting {
    activity: Activity,
    service: ServiceName,
}

impl Activity {
    /// Notifies when there is something to report.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Services with the time since their last use; `None` while clients wait.
    #[must_use]
    pub fn all(&self) -> Vec<(ServiceName, Option<Duration>)> {
        let all = |(service, usage): (&ServiceName, &Usage)| {
            (service.clone(), (usage.waiting == 0).then(|| usage.last.elapsed()))
        };
        self.lock().iter().map(all).collect()
    }

    /// Whether any client waits.
    #[must_use]
    pub fn has_waiting(&self) -> bool {
        self.lock().values().any(|usage| usage.waiting > 0)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceName, Usage>> {
        self.services.lock()
    }

    /// Notes that a client waits for a Service; `None` if too many do.
    #[must_use]
    pub fn wait(&self, service: &ServiceName) -> Option<Waiting> {
        let mut services = self.lock();
        let usage = services.entry(service.clone()).or_insert_with(|| Usage { waiting: 0, last: Instant::now() });
        if usage.waiting >= WAITING_MAX {
            return None;
        }
        usage.waiting += 1;
        let is_first = usage.waiting == 1;
        drop(services);
        if is_first {
            self.changes.send_replace(());
        }
        Some(Waiting { activity: self.clone(), service: service.clone() })
    }

    /// Notes that another process served a client of a Service some time ago.
    pub fn served_before(&self, service: &ServiceName, idle: Duration) {
        let Some(last) = Instant::now().checked_sub(idle) else { return };
        let mut services = self.lock();
        match services.get_mut(service) {
            Some(usage) if last.duration_since(usage.last) < PRECISION => return,
            Some(usage) => usage.last = last,
            None => drop(services.insert(service.clone(), Usage { waiting: 0, last })),
        }
        drop(services);
        self.changes.send_replace(());
    }

    /// Notes that a pod of a Service serves a client.
    pub fn serve(&self, service: &ServiceName) {
        let now = Instant::now();
        let mut services = self.lock();
        let is_news = match services.get_mut(service) {
            // Many clients a second need no more than this.
            Some(usage) if now.duration_since(usage.last) < REPORT_TIME => return,
            Some(usage) => {
                usage.last = now;
                true
            }
            None => services.insert(service.clone(), Usage { waiting: 0, last: now }).is_none(),
        };
        drop(services);
        if is_news {
            self.changes.send_replace(());
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut services = self.activity.lock();
        let Some(usage) = services.get_mut(&self.service) else { return };
        usage.waiting = usage.waiting.saturating_sub(1);
        usage.last = Instant::now();
        let was_last = usage.waiting == 0;
        drop(services);
        if was_last {
            self.activity.changes.send_replace(());
        }
    }
}
