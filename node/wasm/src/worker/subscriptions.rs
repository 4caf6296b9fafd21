//! Guests that handle messages. Each message gets a new instance.

mod cron;
mod dispatcher;
mod queue;
mod subscriber;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use backends::config::DEFAULT_LABEL;
use backends::messaging::is_valid_pattern;
use spin::{CronSchedule, CronTrigger};
use tokio::sync::Semaphore;
use wasm_host::interfaces::messaging::HandlerPre;
use wasm_host::interfaces::spin_http::INBOUND_HTTP;
use wasm_host::output::Output;
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::{WorkerExit, WorkerSpec};
use wasmtime::component::InstancePre;

use super::code::{CompiledCode, LinkedProgram, start_error};
use super::command::report_unused_command;
use super::concurrency::{InstanceRoom, ServerLimits, memories};
use super::guest::{GuestContext, SharedResources, store_factory};
use super::preloaded_engines::PreloadedEngines;
use super::tasks::GuestTasks;
use super::ticker::GuestScheduler;
use cron::CronSource;
use dispatcher::Dispatcher;
use subscriber::Source;
pub(super) use subscriber::Subscriber;

/// Number of messages that a container handles at the same time, unless it sets its concurrency.
const DEFAULT_CONCURRENCY: u32 = 16;

/// Time limit of a cron handler, unless the container sets its request timeout. Scheduled work often takes minutes.
const DEFAULT_CRON_TIMEOUT: Duration = Duration::from_secs(3600);

/// Queue group of a container that belongs to no workload.
const DEFAULT_GROUP: &str = "bireme";

/// Limits and tasks for handling a container's messages.
#[derive(Clone)]
pub(super) struct MessageSettings {
    /// Maximum number of messages that are handled at the same time.
    pub(super) concurrency: usize,
    timeout: Duration,
    output: Output,
    scheduler: GuestScheduler,
    tasks: GuestTasks,
    /// Permits that all guests of a shared worker use, or all triggers of a Spin application.
    pub(super) shared: Option<Arc<Semaphore>>,
}

impl MessageSettings {
    pub(super) fn new(
        spec: &WorkerSpec,
        output: &Output,
        scheduler: &GuestScheduler,
        tasks: &GuestTasks,
        shared: Option<&SharedResources>,
    ) -> Self {
        let concurrency = spec.concurrency.map_or(DEFAULT_CONCURRENCY, NonZeroU32::get);
        Self {
            concurrency: concurrency as usize,
            timeout: spec.request_timeout.unwrap_or(WorkerSpec::DEFAULT_REQUEST_TIMEOUT),
            output: output.clone(),
            scheduler: scheduler.clone(),
            tasks: tasks.clone(),
            shared: shared.map(|shared| Arc::clone(&shared.requests)),
        }
    }
}

/// Runs a component that handles only messages, until SIGTERM. Then it handles those that it has received.
pub(super) async fn run(
    preloaded: &PreloadedEngines,
    spec: WorkerSpec,
    code: CompiledCode,
    context: GuestContext,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let GuestContext { output, export_calls, tasks, stop, shared } = context;
    let prepare = || {
        let stores = Arc::new(store_factory(&spec, &output, shared.as_ref())?);
        let linked = code.component(preloaded)?;
        let memories = memories(linked.component());
        ServerLimits::new(&spec, InstanceRoom { memories, instances_per_request: 1, is_shared: shared.is_some() })?;

        report_unused_command(&linked, "a message handler", &output);
        let settings = MessageSettings::new(&spec, &output, &export_calls.scheduler, &tasks, shared.as_ref());
        let subscriber = subscriber(&linked, &stores, settings)?.ok_or_else(no_handler)?;
        export_calls.serve(LinkedProgram::Component(linked), Arc::clone(&stores));
        Ok((subscriber, stores, stop.listen()?))
    };
    let (subscriber, stores, stopped) = match prepare() {
        Ok(prepared) => prepared,
        Err(exit) => return exit,
    };

    on_ready();
    subscriber.run(stopped).await;
    stores.finish(WorkerExit::exited(0)).await
}

/// Returns the subscriber for the container's subscriptions on its broker; `None` if the component handles no messages.
pub(super) fn subscriber(
    linked: &InstancePre<ComponentState>,
    stores: &Arc<StoreFactory>,
    settings: MessageSettings,
) -> Result<Option<Subscriber>, WorkerExit> {
    const ATTEMPT: &str = "subscribe to messages";
    let host = &stores.host;
    let subjects = &host.grants.subscriptions;
    let Some(component) = find_handler(linked)? else {
        return if subjects.is_empty() { Ok(None) } else { Err(no_handler()) };
    };

    let setting = host.grants.source.subscriptions_setting();
    if subjects.is_empty() {
        // The Rust SDK of Spin 1 exports both handlers, whichever the program implements.
        if linked.component().get_export_index(None, INBOUND_HTTP).is_some() {
            return Ok(None);
        }
        let reason = format!("the component handles messages: list their subjects in {setting}");
        return Err(WorkerExit::not_started(ATTEMPT, reason));
    }
    if let Some(invalid) = subjects.iter().find(|subject| !is_valid_pattern(subject)) {
        return Err(WorkerExit::not_started(ATTEMPT, format!("{invalid:?} in {setting} is not a valid subject")));
    }
    let broker = host.backends.broker(DEFAULT_LABEL).map_err(|error| WorkerExit::not_started(ATTEMPT, error))?;

    let group = if host.workload.is_empty() { DEFAULT_GROUP } else { &host.workload };
    let source = Source::Broker { broker, group: group.replace(char::is_whitespace, "-") };
    Ok(Some(Subscriber::new(source, subjects.clone(), Dispatcher::new(component, linked, stores, settings))))
}

/// Returns the subscriber for a Redis trigger of a Spin application. [`Subscriber::run`] runs it until a stop signal.
pub(super) fn redis_trigger(
    linked: &InstancePre<ComponentState>,
    stores: &Arc<StoreFactory>,
    address: &str,
    channel: &str,
    settings: MessageSettings,
) -> Result<Subscriber, WorkerExit> {
    let component = find_handler(linked)?.ok_or_else(no_handler)?;
    let client = stores.host.backends.redis(address);
    let client =
        client.map_err(|error| WorkerExit::not_started(&format!("subscribe to the channel {channel}"), error))?;
    let dispatcher = Dispatcher::new(component, linked, stores, settings);
    Ok(Subscriber::new(Source::Redis(client), vec![channel.to_owned()], dispatcher))
}

/// Returns the subscriber for a cron trigger of the Spin application with this name.
pub(super) fn cron_trigger(
    linked: &InstancePre<ComponentState>,
    stores: &Arc<StoreFactory>,
    application: &str,
    trigger: &CronTrigger,
    spec: &WorkerSpec,
    mut settings: MessageSettings,
) -> Result<Subscriber, WorkerExit> {
    let attempt = format!("start the cron trigger of the component {}", trigger.component);
    if spec.backends.default_store.is_none() {
        return Err(WorkerExit::not_started(
            &attempt,
            "it needs the default store, which this container does not have",
        ));
    }
    let schedule =
        CronSchedule::parse(&trigger.cron_expression).map_err(|error| WorkerExit::not_started(&attempt, error))?;
    let handler = HandlerPre::cron(linked).map_err(|error| WorkerExit::not_started(&attempt, format!("{error:#}")))?;

    let key = format!("cron {application}/{} ({})", trigger.component, trigger.cron_expression);
    let source = Arc::new(CronSource::new(schedule, key.clone(), settings.output.clone()));
    settings.timeout = spec.request_timeout.unwrap_or(DEFAULT_CRON_TIMEOUT);
    let dispatcher = Dispatcher::new(handler, linked, stores, settings);
    Ok(Subscriber::new(Source::Cron(source, Arc::clone(&stores.host.backends)), vec![key], dispatcher))
}

fn find_handler(linked: &InstancePre<ComponentState>) -> Result<Option<HandlerPre>, WorkerExit> {
    HandlerPre::find(linked).map_err(start_error("find the message handler"))
}

fn no_handler() -> WorkerExit {
    let reason =
        "the component has subscriptions, but exports neither wasmcloud:messaging/handler nor Spin's inbound-redis";
    WorkerExit::not_started("subscribe to messages", reason)
}
