//! Spin applications: several components in one worker, behind one port.
//!
//! The components share the container's memory limit, backends and HTTP client. Each has its own environment, files and
//! grants, and sees neither the container's environment nor its volumes.

mod grants;
mod requests;
mod server;
mod settings;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use spin::{Application, OutboundHosts};
use tokio::sync::Semaphore;
use wasmtime::component::InstancePre;

pub(crate) use grants::ComponentGrants;
pub(super) use requests::{ComponentRequests, Destination};
use server::SpinServer;
use settings::Settings;

use super::code::{CompiledCode, LinkedProgram};
use super::guest::GuestContext;
use super::listen::bind_listeners;
use super::request::{RequestHandler, RequestQueue};
use super::serve::{HandlerFactory, pool_capacity, request_limit, serve_until_stopped};
use super::state::{ComponentState, StoreFactory};
use super::{PreloadedEngines, WorkerExit, WorkerSpec};

/// Maximum number of requests within the application that one request of a client can be nested in.
const MAX_DEPTH: usize = 6;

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

/// Serves an application until SIGTERM, then finishes the requests in flight.
pub(super) async fn serve(
    preloaded: &PreloadedEngines,
    spec: WorkerSpec,
    program: SpinProgram,
    context: GuestContext,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let settings = match Settings::read(spec, &program.application) {
        Ok(settings) => settings,
        Err(exit) => return exit,
    };
    let (server, stores) = match prepare(preloaded, &settings, program, &context) {
        Ok(prepared) => prepared,
        Err(exit) => return exit,
    };

    // Probes and `exec` reach the first component.
    let GuestContext { export_calls, stop, .. } = context;
    export_calls.serve(stores.0, stores.1);

    let Settings { spec, port, .. } = settings;
    let timeout = spec.request_timeout.unwrap_or(WorkerSpec::DEFAULT_REQUEST_TIMEOUT);
    serve_until_stopped(server, bind_listeners(port, &spec.addresses), port, stop, timeout, on_ready).await
}

/// The program and the stores for calls of exports.
type ExportTarget = (LinkedProgram, Arc<StoreFactory>);

/// Links the components, and creates their server.
fn prepare(
    preloaded: &PreloadedEngines,
    settings: &Settings,
    program: SpinProgram,
    context: &GuestContext,
) -> Result<(Arc<SpinServer>, ExportTarget), WorkerExit> {
    let Settings { spec, application, port, .. } = settings;
    let mut container = StoreFactory::new(spec, &context.output, None)?;
    container.instance_memory = settings.instance_memory;

    let sources = program.application.sources().into_iter().zip(program.code);
    let mut linked = BTreeMap::new();
    for (source, file) in sources.filter(|(source, _)| application.sources().contains(source)) {
        let code = CompiledCode { file, program: Arc::default() };
        linked.insert(source, code.component(&preloaded.pooled_engine, &preloaded.server_linker)?);
    }
    let components = application.components.iter().map(|component| {
        let missing = || WorkerExit::not_started("load the application", format!("{} has no code", component.id));
        let linked = linked.get(component.source.as_str()).ok_or_else(missing)?;
        configure(settings, component, linked, &container, program.files.as_deref(), context)
    });
    let components = components.collect::<Result<Vec<_>, _>>()?;

    // Any mix of instances fits into the pool if as many of the largest component do.
    let capacities = linked.values().map(|linked| pool_capacity(linked.component()));
    let capacity = capacities.collect::<Result<Vec<_>, _>>()?.into_iter().min().unwrap_or(1);
    let link = Arc::new(OnceLock::new());
    let for_memory: requests::ServerLink = Arc::clone(&link);
    container.on_memory_shortage(move || requests::server(&for_memory).is_some_and(|server| server.drop_idle()));
    let stores_at = |component: &LinkedComponent, depth: usize| {
        let requests = ComponentRequests { grants: Arc::clone(&component.grants), server: Arc::clone(&link), depth };
        Arc::new(component.stores.with_spin_requests(requests))
    };

    let served: Vec<_> = components.iter().filter(|component| application.serves_http(&component.grants.id)).collect();
    let is_nested = components.iter().any(|component| component.grants.hosts.allows_internal_requests());
    let mut limits = if is_nested { split_by_depth(capacity) } else { vec![capacity] };
    limits.iter_mut().take(1).for_each(|limit| *limit = request_limit(spec, *limit));

    let factory =
        HandlerFactory { spec, port: *port, output: context.output.clone(), export_calls: &context.export_calls };
    let levels = limits.into_iter().enumerate().map(|(depth, limit)| {
        let permits = Arc::new(Semaphore::new(limit));
        let handler = |component: &&LinkedComponent| -> Result<Arc<RequestHandler>, WorkerExit> {
            let queue = RequestQueue::new(limit, Some(Arc::clone(&permits)));
            factory.handler(component.linked.clone(), stores_at(component, depth), queue, limit).map(Arc::new)
        };
        served.iter().map(handler).collect()
    });
    let levels = levels.collect::<Result<_, _>>()?;

    let ids = served.iter().map(|component| component.grants.id.clone()).collect();
    let server = Arc::new(SpinServer::new(settings, ids, levels, capacity, context.tasks.clone())?);
    link.get_or_init(|| Arc::downgrade(&server));

    let first = components.first();
    let first = first.ok_or_else(|| WorkerExit::not_started("load the application", "it has no component"))?;
    Ok((server, (LinkedProgram::Component(first.linked.clone()), stores_at(first, 0))))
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

/// Divides the pool among the depths of nested requests, with half of what is left for each.
///
/// A request waits only for an instance of its own depth, and holds it while it waits for deeper ones. So requests never
/// wait for each other in a cycle.
fn split_by_depth(mut capacity: usize) -> Vec<usize> {
    let mut limits = Vec::new();
    while capacity > 0 && limits.len() <= MAX_DEPTH {
        limits.push(capacity.div_ceil(2));
        capacity /= 2;
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_depth_has_its_own_part_of_the_pool() {
        assert_eq!(split_by_depth(64), [32, 16, 8, 4, 2, 1, 1]);
        assert_eq!(split_by_depth(5), [3, 1, 1]);
        assert_eq!(split_by_depth(1000).len(), MAX_DEPTH + 1);
    }
}
