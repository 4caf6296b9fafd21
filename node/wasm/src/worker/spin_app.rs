//! Spin applications: several components in one worker, behind one port.
//!
//! The components share the container's memory limit, backends and HTTP client. Each has its own environment, files and
//! grants, and sees neither the container's environment nor its volumes.

mod requests;
mod server;
mod settings;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use spin::{Application, OutboundHosts};
use tokio::sync::{Semaphore, watch};
use wasm_host::{ComponentGrants, ComponentState, StoreFactory};
use wasm_types::{WorkerExit, WorkerSpec};
use wasmtime::component::InstancePre;

use requests::{ComponentRequests, ServerLink};
use server::SpinServer;
pub(super) use server::set_catch_all_route;
use settings::Settings;

use super::PreloadedEngines;
use super::code::{CompiledCode, LinkedProgram};
use super::command::run_linked;
use super::concurrency::{InstanceRoom, ServerLimits, memories};
use super::guest::{DesiredState, GuestContext, StopSource};
use super::lame_duck::LameDuck;
use super::listen::bind_listeners;
use super::request_queue::RequestQueue;
use super::request_threads::{RequestThreads, thread_limit};
use super::serve::{HandlerFactory, serve_until_stopped};
use super::subscriptions::{MessageSettings, Subscriber, cron_trigger, redis_trigger};
use crate::engine::ACTIVE_REQUESTS;

/// Maximum number of requests within the application that one request of a client can be nested in.
const MAX_DEPTH: usize = 6;

/// Nested requests of all depths for each request of a client, by [`limit_at_depth`].
const NESTED_PER_REQUEST: usize = 2;

/// A Spin application that is ready to run.
#[derive(Debug)]
pub struct SpinProgram {
    /// The application.
    pub application: Application,
    /// The compiled code of [`Application::sources`], in that order.
    pub code: Vec<File>,
    /// The directory that [`spin::write_files`] wrote, in the worker.
    pub files: Option<PathBuf>,
}

/// A component that is ready to be instantiated.
struct LinkedComponent {
    linked: InstancePre<ComponentState>,
    stores: StoreFactory,
    grants: Arc<ComponentGrants>,
}

/// The retained components of an application.
struct LinkedApplication<'a> {
    settings: &'a Settings,
    context: &'a GuestContext,
    /// The stores from which those of the components are derived.
    container: StoreFactory,
    components: Vec<LinkedComponent>,
    server: ServerLink,
}

/// Serves an application until SIGTERM, then finishes the requests and messages in flight. As in Spin, an application
/// with a command trigger ends with its command.
pub(super) async fn serve(
    preloaded: &PreloadedEngines,
    spec: WorkerSpec,
    program: SpinProgram,
    context: GuestContext,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let prepare = || {
        let settings = Settings::read(spec, &program.application)?;
        let application = LinkedApplication::link(preloaded, &settings, program, &context)?;
        let subscribers = application.subscribers()?;
        let command = settings.application.commands.first().map(|id| application.component(id)).transpose()?;
        let command = command.map(|component| (application.stores(component, 0), component.linked.clone()));
        let server = application.server()?;

        // Probes and `exec` reach the first component.
        let first = application.components.first().ok_or_else(|| missing("a component"))?;
        let exports = (LinkedProgram::Component(first.linked.clone()), application.stores(first, 0));
        Ok((settings, server, subscribers, command, exports))
    };
    let (Settings { spec, port, application, .. }, server, subscribers, command, (program, stores)) = match prepare() {
        Ok(prepared) => prepared,
        Err(exit) => return exit,
    };

    let scheduler = context.export_calls.scheduler.clone();
    context.export_calls.serve(program, stores);
    if let [first, _, ..] = application.commands.as_slice() {
        context.output.write_message(&format!("only the first command trigger runs, which is that of {first}"));
    }
    if let Some(command) = command.clone().filter(|_| !application.is_server()) {
        return Box::pin(scheduler.run(run_linked(|| Ok(command), None, context.stop, on_ready))).await;
    }

    let listeners = bind_listeners(port, &spec.addresses);
    let serving =
        serve_until_stopped(server, subscribers, listeners, port, context.stop, LameDuck::new(&spec), on_ready);
    let has_command = command.is_some();
    let running = async {
        let Some(command) = command else { return std::future::pending().await };
        // Only the server receives the stop signal, so that it can finish its requests.
        let (_sender, never) = watch::channel(DesiredState::Run);
        Box::pin(scheduler.run(run_linked(|| Ok(command), None, StopSource::Requested(never), || {}))).await
    };
    tokio::select! {
        // The server reports the start, so it goes first.
        biased;
        exit = serving => if has_command && exit.code == 0 { WorkerExit::terminated() } else { exit },
        exit = running => exit,
    }
}

fn missing(what: &str) -> WorkerExit {
    WorkerExit::not_started("load the application", format!("{what} is missing"))
}

impl<'a> LinkedApplication<'a> {
    fn link(
        preloaded: &PreloadedEngines,
        settings: &'a Settings,
        program: SpinProgram,
        context: &'a GuestContext,
    ) -> Result<Self, WorkerExit> {
        let server = ServerLink::default();
        let mut container = StoreFactory::new(&settings.spec, &context.output)?;
        container.instance_memory = settings.instance_memory;
        let link = Arc::clone(&server);
        container.on_memory_shortage(move || requests::server(&link).is_some_and(|server| server.free_memory()));

        let retained = settings.application.sources();
        let sources = program.application.sources().into_iter().zip(program.code);
        let mut binaries = BTreeMap::new();
        for (source, file) in sources.filter(|(source, _)| retained.contains(source)) {
            let code = CompiledCode { file, program: Arc::default() };
            binaries.insert(source, code.component(preloaded)?);
        }

        let components = settings.application.components.iter().map(|component| {
            let linked = binaries.get(component.source.as_str()).ok_or_else(|| missing(&component.source))?;
            configure(settings, component, linked, &container, program.files.as_deref(), context)
        });
        let components = components.collect::<Result<_, _>>()?;
        Ok(Self { settings, context, container, components, server })
    }

    fn component(&self, id: &str) -> Result<&LinkedComponent, WorkerExit> {
        self.components.iter().find(|component| component.grants.id == id).ok_or_else(|| missing(id))
    }

    /// Returns the stores of a component's instances at one depth.
    fn stores(&self, component: &LinkedComponent, depth: usize) -> Arc<StoreFactory> {
        let (grants, server) = (Arc::clone(&component.grants), Arc::clone(&self.server));
        Arc::new(component.stores.with_router(Arc::new(ComponentRequests { grants, server, depth })))
    }

    /// Returns a subscriber for each Redis and cron trigger.
    fn subscribers(&self) -> Result<Vec<Subscriber>, WorkerExit> {
        let Settings { spec, application, variables, .. } = self.settings;
        if application.redis.is_empty() && application.cron.is_empty() {
            return Ok(Vec::new());
        }

        let GuestContext { output, export_calls, tasks, .. } = self.context;
        let mut messages = MessageSettings::new(spec, output, &export_calls.scheduler, tasks, None);
        messages.shared = Some(Arc::new(Semaphore::new(messages.concurrency)));

        let expand = |template| variables.expand(template).map_err(|it| WorkerExit::not_started("read a trigger", it));
        let subscribers = application.redis.iter().map(|trigger| {
            let component = self.component(&trigger.component)?;
            let (address, channel) = (expand(&trigger.address)?, expand(&trigger.channel)?);

            // As in Spin, the host subscribes without a grant of the component. The pod's annotation still applies.
            let stores = self.stores(component, 0);
            stores.host.check_trigger_server(&address)?;
            redis_trigger(&component.linked, &stores, &address, &channel, messages.clone())
        });
        let schedules = application.cron.iter().map(|trigger| {
            let component = self.component(&trigger.component)?;
            let stores = self.stores(component, 0);
            cron_trigger(&component.linked, &stores, &application.name, trigger, spec, messages.clone())
        });
        subscribers.chain(schedules).collect()
    }

    /// Creates the HTTP server.
    fn server(&self) -> Result<Arc<SpinServer>, WorkerExit> {
        let Settings { spec, application, port, .. } = self.settings;
        let GuestContext { output, export_calls, tasks, .. } = self.context;
        let is_nested = self.components.iter().any(|component| component.grants.hosts.allows_internal_requests());
        let served: Vec<_> = self.components.iter().filter(|it| application.serves_http(&it.grants.id)).collect();
        let room = InstanceRoom {
            memories: served.iter().map(|it| memories(it.linked.component())).max().unwrap_or(1),
            instances_per_request: if is_nested { 1 + NESTED_PER_REQUEST } else { 1 },
            is_shared: false,
        };
        let limits = ServerLimits::new(spec, room)?;

        let factory = HandlerFactory {
            spec,
            port: *port,
            output: output.clone(),
            export_calls,
            threads: RequestThreads::new(thread_limit(spec), &export_calls.scheduler, &self.container.budget),
            is_shared: false,
            max_connections: limits.connections,
        };
        let levels = (0..=if is_nested { MAX_DEPTH } else { 0 }).map(|depth| {
            let running = limit_at_depth(limits.running, depth);
            let queue = RequestQueue::new(running, limits.admitted, None);
            let handlers = served.iter().map(|component| {
                factory.handler(component.linked.clone(), self.stores(component, depth), queue.clone()).map(Arc::new)
            });
            handlers.collect::<Result<Vec<_>, _>>()
        });
        let levels = levels.collect::<Result<_, _>>()?;

        let ids = served.iter().map(|component| component.grants.id.clone()).collect();
        let server = Arc::new(SpinServer::new(
            self.settings,
            ids,
            levels,
            limits.connections,
            self.container.clone(),
            tasks.clone(),
        )?);
        self.server.get_or_init(|| Arc::downgrade(&server));
        Ok(server)
    }
}

/// Gives a component its environment, files and grants.
fn configure(
    settings: &Settings,
    component: &spin::Component,
    linked: &InstancePre<ComponentState>,
    container: &StoreFactory,
    files: Option<&Path>,
    context: &GuestContext,
) -> Result<LinkedComponent, WorkerExit> {
    let failed = |error| WorkerExit::not_started(&format!("configure the component {}", component.id), error);
    let hosts = OutboundHosts::parse(&component.outbound_hosts, &settings.variables).map_err(failed)?;
    let spec = settings.component_spec(component, files).map_err(failed)?;

    let grants = Arc::new(ComponentGrants {
        id: component.id.clone(),
        hosts: Arc::new(hosts),
        access: Arc::clone(&container.host.access),
        output: context.output.clone(),
    });
    Ok(LinkedComponent { linked: linked.clone(), stores: container.for_spin_component(&spec, &grants)?, grants })
}

/// Returns the maximum number of requests at one depth: as many nested ones as those of clients, and half of that for each
/// further depth. A low concurrency does not limit nested requests, of which one client's request can send many.
///
/// A request waits only for a permit of its own depth, and holds it while it waits for deeper ones. So requests never
/// wait for each other in a cycle.
fn limit_at_depth(concurrency: usize, depth: usize) -> usize {
    match depth.checked_sub(1) {
        None => concurrency,
        Some(halvings) => (concurrency.max(ACTIVE_REQUESTS as usize) >> halvings).max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_depth_has_its_own_permits() {
        let limits = |concurrency| (0..=MAX_DEPTH).map(|depth| limit_at_depth(concurrency, depth)).collect::<Vec<_>>();
        assert_eq!(limits(1200), [1200, 1200, 600, 300, 150, 75, 37]);
        assert_eq!(limits(1), [1, 64, 32, 16, 8, 4, 2]);
    }
}
