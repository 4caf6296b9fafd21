//! Runs controllers and scheduler: follows the events, calls the decision functions, and executes their results. It
//! knows no controller by name.
//!
//! The scheduler gets its next batch only after the bindings of the last one are written, so a decision always sees
//! the results of earlier ones.

use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use api::change::Change;
use api::kind::Kind;
use api::meta::{Epoch, Key, Revision, Timestamp};
use api::requester::Requester;
use api::status::{ErrorClass, Status};
use api::verbs::{AppliedChange, Verbs};
use api::view::{Event, View};
use controllers::{Controller, Observations, Step};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use scheduler::{Placement, Scheduler};
use seam::{Moment, Seam};
use serde_json::json;
use std_ext::error_chain;
use tokio::sync::watch;
use tracing::{Instrument, Span};

use crate::SchedulingPlugins;
use crate::batches::Batches;
use crate::clock_jumps::ClockJumps;
use crate::events::{EventLimits, to_event};
use crate::metrics::ManagerMetrics;
use crate::pending_pods::{PendingPod, PendingPods};
use crate::queue::{Laned, Queue};
use crate::{scheduling, terminating};

/// Maximum number of pods scheduled in one batch, so that the proposal stays well below the store's limit for a
/// command.
const BATCH_MAX: usize = 1000;
/// Events of a component that wait to be written. Further ones are lost, as in client-go's recorder.
const EVENTS_MAX: usize = 16_384;
/// Wait after a conflict, so that the other writer can finish.
const CONFLICT_WAIT: Duration = Duration::from_millis(10);
/// Minimum wait while the store can't take writes. An election takes several of these.
const UNAVAILABLE_WAIT: Duration = Duration::from_millis(100);
/// Minimum wait after a rejection that only a change by someone else can resolve, such as an exhausted quota.
const REJECTED_WAIT: Duration = Duration::from_secs(1);
/// Wait before the next check of a controller that asks for one at a time which is over.
const REQUEUE_WAIT: Duration = Duration::from_secs(1);
/// Interval at which all unschedulable pods are retried even without an event, as kube-scheduler flushes its queue.
const RETRY_ALL: Duration = Duration::from_secs(60);

/// An item of the work queue: a controller, by its index in the table, with a key; or the scheduler.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum WorkItem {
    Controller(usize, Key),
    Scheduler,
    /// Events of a component, which are written while it continues.
    Events(&'static str),
}

impl Laned for WorkItem {
    fn lane(&self) -> usize {
        match self {
            Self::Controller(index, _) => *index,
            Self::Scheduler | Self::Events(_) => usize::MAX,
        }
    }
}

/// Result of processing one item.
pub(crate) enum Outcome {
    /// Successful.
    Done,
    /// An object had changed in the meantime; decide again.
    Conflict,
    /// A change was rejected; retry after at least this time.
    Retry(Duration),
}

/// An item that has been processed.
struct FinishedWork {
    item: WorkItem,
    outcome: Outcome,
    /// Pods whose placement was rejected, which are scheduled again.
    rejected: Vec<Key>,
    /// Events about the results.
    events: Vec<Change>,
}

impl FinishedWork {
    fn new(item: WorkItem, outcome: Outcome) -> Self {
        Self { item, outcome, rejected: Vec::new(), events: Vec::new() }
    }
}

/// Processing of one item.
type Work = Pin<Box<dyn Future<Output = FinishedWork> + Send>>;

/// Name of the scheduler as requester and in metrics.
const SCHEDULER: &str = "default-scheduler";

/// Runs controllers and scheduler during one term of leadership.
pub(crate) struct Runner {
    verbs: Arc<dyn Verbs>,
    epoch: Epoch,
    seam: Seam,
    controllers: Vec<Controller>,
    queue: Queue<WorkItem>,
    batches: Batches,
    metrics: ManagerMetrics,
    /// Follows the events, and places pods.
    scheduler: Scheduler,
    pending_pods: PendingPods,
    /// Plugins that take part in scheduling.
    pub(crate) plugins: watch::Receiver<SchedulingPlugins>,
    /// Time at which all pods that fit no node are tried again.
    retry_all_at: Timestamp,
    /// Events that are not written yet, by component.
    events: HashMap<&'static str, Vec<Change>>,
    event_limits: EventLimits,
    observations: Observations,
    clock_jumps: ClockJumps,
}

impl Runner {
    pub(crate) fn new(
        verbs: Arc<dyn Verbs>,
        kinds: &'static [Arc<Kind>],
        epoch: Epoch,
        seam: Seam,
        metrics: ManagerMetrics,
    ) -> Self {
        Self {
            verbs,
            epoch,
            seam,
            controllers: controllers::table(kinds),
            queue: Queue::new(),
            batches: Batches::default(),
            metrics,
            scheduler: Scheduler::default(),
            pending_pods: PendingPods::default(),
            plugins: watch::channel(SchedulingPlugins::default()).1,
            retry_all_at: Timestamp::MIN,
            events: HashMap::new(),
            event_limits: EventLimits::default(),
            observations: Observations::default(),
            clock_jumps: ClockJumps::default(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        self.read_clock();
        let mut revision = self.enqueue_all();
        let mut work = FuturesUnordered::new();
        loop {
            let now = self.read_clock();
            while let Some((item, since)) = self.queue.pop(now) {
                self.metrics.work_started(self.name(&item), since, now);
                let seam = self.seam.clone();
                let started = self.seam.moment();
                let work_item = self.start_work(item, now);
                work.push(async move {
                    let result = work_item.await;
                    (result, seam.moment().since(started))
                });
            }
            self.metrics.set_pending_pods(self.scheduler.due_pods(), self.scheduler.waiting_pods());
            let next = self.queue.next();
            let alarm = async {
                match next {
                    Some(at) => self.seam.sleep(time_until(now, at)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Some((finished, duration)) = work.next() => {
                    self.metrics.work_finished(self.name(&finished.item), duration);
                    self.finish_work(finished);
                }
                events = self.verbs.events(revision) => match events {
                    Ok(events) => {
                        revision = events.last().map_or(revision, |event| event.revision);
                        self.handle_events(&events);
                    }
                    Err(error) => {
                        tracing::warn!(%error, "watch history expired; relisting all objects");
                        revision = self.enqueue_all();
                    }
                },
                Ok(()) = self.plugins.changed() => {
                    let view = self.verbs.view();
                    self.read_pods(&view);
                }
                () = alarm => {}
            }
        }
    }

    /// Returns the wall-clock time. After a jump all due times are wrong, so everything that waits is decided again.
    fn read_clock(&mut self) -> Timestamp {
        let (now, jump) = self.clock_jumps.read(&self.seam);
        self.observations.set_clock(self.seam.moment().since(Moment::default()));
        if let Some(seconds) = jump {
            tracing::warn!(seconds, "the system clock jumped; recomputing the timers of all controllers");
            self.queue.make_all_due(now);
            self.batches = Batches::default();
            self.event_limits = EventLimits::default();
            self.retry_all_at = Timestamp::MIN;
        }
        now
    }

    /// Name of the item's controller.
    fn name(&self, item: &WorkItem) -> &'static str {
        match item {
            WorkItem::Controller(index, _) => self.controllers[*index].name,
            WorkItem::Scheduler => SCHEDULER,
            WorkItem::Events(name) => name,
        }
    }

    fn enqueue(&mut self, item: WorkItem, at: Timestamp) {
        let name = self.name(&item);
        if self.queue.push(item, at) {
            self.metrics.key_added(name);
        }
    }

    /// Queues all keys of all controllers. Returns the revision after which events are followed.
    fn enqueue_all(&mut self) -> Revision {
        let view = self.verbs.view();
        let now = self.seam.now();
        for index in 0..self.controllers.len() {
            for key in (self.controllers[index].all)(&view) {
                self.enqueue(WorkItem::Controller(index, key), now);
            }
        }
        self.read_pods(&view);
        view.revision()
    }

    /// Makes the scheduler read all pods and nodes, with the plugins of now.
    fn read_pods(&mut self, view: &View) {
        let plugins = Arc::clone(&self.plugins.borrow_and_update());
        self.scheduler = Scheduler::with_plugins(view, plugins);
        self.pending_pods.retain(&self.scheduler);
        self.enqueue(WorkItem::Scheduler, self.seam.now());
    }

    fn handle_events(&mut self, events: &[Event]) {
        let view = self.verbs.view();
        let (now, moment) = (self.seam.now(), self.seam.moment());
        for event in events {
            for index in 0..self.controllers.len() {
                for key in (self.controllers[index].due)(&view, event) {
                    let batch_time = self.controllers[index].batch_time;
                    let at = batch_time.map_or(now, |time| self.batches.end(index, now, || time(&view)));
                    self.enqueue(WorkItem::Controller(index, key), at);
                }
                // A deleted object would stay in the queue until its time has come, which can be hours away.
                let deleted = event.key().filter(|_| event.after.is_none());
                let item = deleted.map(|key| WorkItem::Controller(index, key.clone()));
                if let Some(item) = item.filter(|item| self.queue.contains(item)) {
                    self.enqueue(item, now);
                }
            }
            let mistakes = self.scheduler.apply(event);
            self.pending_pods.apply(event, &self.scheduler, moment);
            self.add_events(SCHEDULER, scheduling::mistake_events(event, mistakes), now);
        }
        self.scheduler.advance(now);
        self.scheduler.retry_waiting(&view);
        self.enqueue_scheduler(now);
    }

    fn start_work(&mut self, item: WorkItem, now: Timestamp) -> Work {
        let view = self.verbs.view();
        match item {
            WorkItem::Controller(index, key) => self.reconcile(&view, index, key, now),
            WorkItem::Scheduler => self.schedule(&view, now),
            WorkItem::Events(name) => {
                let mut events = self.events.remove(name).unwrap_or_default();
                events.retain(|event| !terminating::would_be_refused(&view, event));
                let verbs = Arc::clone(&self.verbs);
                let epoch = self.epoch;
                Box::pin(async move {
                    classify(name, None, &verbs.apply_changes(&Requester::component(name), Some(epoch), events).await);
                    // A lost event is no reason to write the others again.
                    FinishedWork::new(item, Outcome::Done)
                })
            }
        }
    }

    /// Calls a controller for one key. The returned work writes its decision.
    fn reconcile(&mut self, view: &View, index: usize, key: Key, now: Timestamp) -> Work {
        let controller = &self.controllers[index];
        let name = controller.name;
        let span = reconcile_span(name, &key);
        let decision = match span.in_scope(|| (controller.decide)(view, &key, now, &mut self.observations)) {
            Ok(decision) => decision,
            Err(error) => {
                let error = error_chain(&error);
                tracing::error!(controller = name, %key, %error, "cannot decode stored object; skipped until it changes");
                return Box::pin(std::future::ready(FinishedWork::new(
                    WorkItem::Controller(index, key),
                    Outcome::Done,
                )));
            }
        };

        if let Some(time) = decision.requeue_at {
            // Whatever a controller decides, it must not keep the others from working.
            let soon = now.checked_add(REQUEUE_WAIT).unwrap_or(Timestamp::MAX);
            self.enqueue(WorkItem::Controller(index, key.clone()), if time > now { time } else { soon });
        }

        let (verbs, epoch) = (Arc::clone(&self.verbs), self.epoch);
        let work = async move {
            let (outcome, events) = execute_steps(verbs.as_ref(), epoch, name, &key, decision.steps).await;
            FinishedWork { events, ..FinishedWork::new(WorkItem::Controller(index, key), outcome) }
        };
        Box::pin(work.instrument(span))
    }

    /// Writes events soon. Other controllers than the scheduler have limits.
    fn add_events(&mut self, name: &'static str, mut events: Vec<Change>, now: Timestamp) {
        let limits = &mut self.event_limits;
        events.retain(|event| match event {
            Change::Event { uid, warning, .. } if name != SCHEDULER => limits.allow(name, uid, *warning, now),
            _ => true,
        });
        if !events.is_empty() {
            let waiting = self.events.entry(name).or_default();
            events.truncate(EVENTS_MAX.saturating_sub(waiting.len()));
            waiting.extend(events);
            self.enqueue(WorkItem::Events(name), now);
        }
    }

    fn schedule(&mut self, view: &View, now: Timestamp) -> Work {
        if now >= self.retry_all_at {
            self.scheduler.retry_all();
            self.retry_all_at = now.checked_add(RETRY_ALL).unwrap_or(Timestamp::MAX);
        }
        self.scheduler.advance(now);
        let started = self.seam.moment();
        let placements = self.scheduler.place(view, BATCH_MAX, self.seam.random().u64());
        self.metrics.batch_scheduled(self.seam.moment().since(started));
        for _ in placements.iter().filter(|placement| matches!(placement, Placement::Unschedulable { .. })) {
            self.metrics.scheduling_attempt("unschedulable", self.seam.moment().since(started));
        }
        self.pending_pods.count(&placements, started);
        self.enqueue_scheduler(now);
        let (changes, events) = scheduling::to_changes(view, placements, now);
        // The bindings are the first changes.
        let bound = changes.iter().map_while(|change| match change {
            Change::Bind { pod, .. } => Some(self.pending_pods.get(pod)),
            _ => None,
        });
        let batch = SchedulingBatch { started, bound: bound.collect(), changes };
        let verbs = Arc::clone(&self.verbs);
        let epoch = self.epoch;
        let metrics = self.metrics.clone();
        let seam = self.seam.clone();
        Box::pin(async move {
            let mut finished = bind_pods(verbs.as_ref(), epoch, batch, &metrics, &seam).await;
            finished.events.extend(events);
            finished
        })
    }

    /// Queues the scheduler for the next time at which a pod is due.
    fn enqueue_scheduler(&mut self, now: Timestamp) {
        let due = (self.scheduler.due_pods() > 0).then_some(now);
        let retry_all = (self.scheduler.waiting_pods() > 0).then_some(self.retry_all_at);
        if let Some(time) = [due, self.scheduler.next_retry(), retry_all].into_iter().flatten().min() {
            self.enqueue(WorkItem::Scheduler, time);
        }
    }

    fn finish_work(&mut self, finished: FinishedWork) {
        let FinishedWork { item, outcome, rejected, events } = finished;
        rejected.iter().for_each(|pod| self.scheduler.reject(pod));
        self.add_events(self.name(&item), events, self.seam.now());
        let item = &item;
        match outcome {
            Outcome::Done => self.queue.finished(item),
            // Another writer, perhaps another controller, was faster. This is no failure, and the next decision sees
            // the change.
            Outcome::Conflict => {
                self.queue.finished(item);
                let soon = self.seam.now().checked_add(CONFLICT_WAIT).unwrap_or(Timestamp::MAX);
                let is_new = self.queue.push(item.clone(), soon);
                self.metrics.key_retried(self.name(item), is_new);
            }
            Outcome::Retry(at_least) => {
                let name = self.name(item);
                let is_new = self.queue.failed(item, self.seam.now(), at_least);
                self.metrics.key_retried(name, is_new);
            }
        }
    }
}

/// The span of a controller's work on one key.
///
/// It has the debug level, because the log subscriber formats the fields of every enabled span when it is created,
/// whether or not anything is logged in it, and thousands of keys pass here each second. At the default level the
/// span costs only a level check, so warnings name the controller and the key in fields of their own.
pub(crate) fn reconcile_span(controller: &'static str, key: &Key) -> Span {
    tracing::debug_span!("reconcile", controller, %key)
}

fn time_until(now: Timestamp, at: Timestamp) -> Duration {
    u64::try_from(at.as_millisecond() - now.as_millisecond()).map_or(Duration::ZERO, Duration::from_millis)
        + Duration::from_millis(1)
}

/// Executes the steps of a decision, then writes events about the results.
pub(crate) async fn execute(
    verbs: &dyn Verbs,
    epoch: Epoch,
    name: &'static str,
    key: &Key,
    steps: Vec<Step>,
) -> Outcome {
    let (outcome, events) = execute_steps(verbs, epoch, name, key, steps).await;
    if !events.is_empty() {
        classify(name, Some(key), &verbs.apply_changes(&Requester::component(name), Some(epoch), events).await);
    }
    outcome
}

/// The patch that reports a rejected change in the conditions of an object.
fn to_condition(failure: controllers::FailureCondition, status: &Status) -> Option<Change> {
    let controllers::FailureCondition { about, revision, mut condition, present: mut conditions, is_final } = failure;
    if is_final && !matches!(status.class(), ErrorClass::Invalid | ErrorClass::Denied) {
        return None;
    }

    condition["message"] = status.to_string().into();
    conditions.retain(|other| other["type"] != condition["type"]);
    conditions.push(condition);
    let patch = json!({"status": {"conditions": conditions}});
    let is_rejected = status.class() != ErrorClass::Conflict && status.code != 404 && !terminating::is_refusal(status);
    is_rejected.then_some(Change::Patch { key: about, subresource: Some("status"), if_revision: Some(revision), patch })
}

/// Executes the steps of a decision, and reports rejections as conditions. Returns events about the results.
async fn execute_steps(
    verbs: &dyn Verbs,
    epoch: Epoch,
    name: &'static str,
    key: &Key,
    mut steps: Vec<Step>,
) -> (Outcome, Vec<Change>) {
    if !steps.is_empty() {
        let view = verbs.view();
        steps.retain(|step| !terminating::would_be_refused(&view, &step.change));
    }
    if steps.is_empty() {
        return (Outcome::Done, Vec::new());
    }

    let requester = Requester::component(name);
    let (changes, templates): (Vec<_>, Vec<_>) =
        steps.into_iter().map(|step| (step.change, (step.event, step.failure))).unzip();
    let results = verbs.apply_decision(&requester, Some(epoch), changes).await;

    let (mut events, mut conditions) = (Vec::new(), Vec::<Change>::new());
    for ((event, failure), result) in templates.into_iter().zip(&results) {
        events.extend(event.and_then(|template| to_event(template, result)));
        conditions.extend(failure.and_then(|failure| to_condition(failure, result.as_ref().err()?)));
    }
    // Of several conditions for one object, only the first could be written.
    conditions.dedup_by(|next, previous| next.precondition() == previous.precondition());
    if !conditions.is_empty() {
        classify(name, Some(key), &verbs.apply_changes(&requester, Some(epoch), conditions).await);
    }
    (classify(name, Some(key), &results), events)
}

/// The changes that one call of the scheduler has decided.
struct SchedulingBatch {
    started: Moment,
    changes: Vec<Change>,
    /// The pods that the first changes bind.
    bound: Vec<Option<PendingPod>>,
}

/// Executes the changes of placements. Pods whose binding or status was rejected are scheduled again, unless they no
/// longer exist.
async fn bind_pods(
    verbs: &dyn Verbs,
    epoch: Epoch,
    SchedulingBatch { started, changes, bound }: SchedulingBatch,
    metrics: &ManagerMetrics,
    seam: &Seam,
) -> FinishedWork {
    if changes.is_empty() {
        return FinishedWork::new(WorkItem::Scheduler, Outcome::Done);
    }
    let requester = Requester::component(SCHEDULER);
    let pods: Vec<Option<Key>> = changes.iter().map(scheduling::changed_pod).collect();
    let events: Vec<Option<Change>> = changes.iter().map(scheduling::scheduled_event).collect();
    let results = verbs.apply_changes(&requester, Some(epoch), changes).await;
    let now = seam.moment();
    for (pod, result) in bound.into_iter().zip(&results) {
        metrics.scheduling_attempt(if result.is_ok() { "scheduled" } else { "error" }, now.since(started));
        if let Some(pod) = pod.filter(|_| result.is_ok()) {
            metrics.pod_bound(pod.attempts, now.since(pod.queued));
        }
    }
    let events = events.into_iter().zip(&results).filter_map(|(event, result)| event.filter(|_| result.is_ok()));
    let is_retryable = |result: &Result<AppliedChange, Status>| result.as_ref().is_err_and(|status| status.code != 404);
    let rejected =
        pods.into_iter().zip(&results).filter_map(|(pod, result)| pod.filter(|_| is_retryable(result))).collect();
    let outcome = classify(SCHEDULER, None, &results);
    FinishedWork { item: WorkItem::Scheduler, outcome, rejected, events: events.collect() }
}

/// Classifies the results: missing objects need nothing, conflicts are retried soon, and other errors with increasing
/// backoff. `key` is the one that a controller has reconciled; batches of bindings and events have none.
fn classify(name: &'static str, key: Option<&Key>, results: &[Result<AppliedChange, Status>]) -> Outcome {
    let mut outcome = Outcome::Done;
    for status in results.iter().filter_map(|result| result.as_ref().err()) {
        let wait = match status.class() {
            ErrorClass::Invalid if status.code == 404 => continue,
            ErrorClass::Denied if terminating::is_refusal(status) => continue,
            // Mostly the object of an earlier decision, which is about to be seen. But it may also be somebody else's, which
            // stays.
            ErrorClass::Conflict if status.reason == "AlreadyExists" => CONFLICT_WAIT,
            ErrorClass::Conflict => {
                if matches!(outcome, Outcome::Done) {
                    outcome = Outcome::Conflict;
                }
                continue;
            }
            ErrorClass::Retry(seconds) => Duration::from_secs(seconds.into()),
            ErrorClass::Unavailable => UNAVAILABLE_WAIT,
            ErrorClass::Invalid | ErrorClass::Denied | ErrorClass::Bug => {
                let key = key.map(tracing::field::display);
                tracing::warn!(controller = name, key, error = %status, code = status.code, "controller write rejected");
                REJECTED_WAIT
            }
        };
        outcome = Outcome::Retry(match outcome {
            Outcome::Retry(earlier) => earlier.max(wait),
            Outcome::Done | Outcome::Conflict => wait,
        });
    }
    outcome
}

#[cfg(test)]
mod tests {
    use api::meta::Resource;

    use super::*;

    #[test]
    fn a_rejection_becomes_a_condition() {
        let sets = Resource::new("apps", "replicasets");
        let about = Key::new(&sets, "default", "web").unwrap();
        let present = || vec![json!({"type": "T", "message": "old"}), json!({"type": "Other"})];
        let failure = || controllers::FailureCondition {
            about: about.clone(),
            revision: Revision(7),
            condition: json!({"type": "T"}),
            present: present(),
            is_final: false,
        };
        let rejection = Status::forbidden(&Resource::new("", "pods"), "p", "quota");
        let Some(Change::Patch { patch, if_revision, .. }) = to_condition(failure(), &rejection) else { panic!() };
        let condition = json!({"type": "T", "message": "pods \"p\" is forbidden: quota"});
        assert_eq!(patch, json!({"status": {"conditions": [{"type": "Other"}, condition]}}));
        assert_eq!(if_revision, Some(Revision(7)), "the patch must not undo conditions that were written since");
        assert_eq!(to_condition(failure(), &Status::modified(&sets, "web")), None);

        // A webhook that is down for a moment must not end a migration.
        let last = || controllers::FailureCondition { is_final: true, ..failure() };
        assert!(to_condition(last(), &rejection).is_some());
        assert_eq!(to_condition(last(), &Status::internal("failed calling webhook")), None);
        assert_eq!(to_condition(last(), &Status::unavailable("no leader", 1)), None);
    }

    #[test]
    fn a_name_that_stays_taken_is_tried_less_and_less_often() {
        let pods = Resource::new("", "pods");
        let outcome = |status: Status| classify("statefulset-controller", None, &[Err(status)]);
        assert!(matches!(outcome(Status::already_exists(&pods, "db-0")), Outcome::Retry(CONFLICT_WAIT)));
        assert!(matches!(outcome(Status::modified(&pods, "db-0")), Outcome::Conflict));
        assert!(matches!(outcome(Status::not_found(&pods, "db-0")), Outcome::Done));
    }
}
