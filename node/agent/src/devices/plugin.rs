//! Registration of a device plugin, and the watch of its devices.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use node_plugins::device_plugin::device_plugin_client::DevicePluginClient;
use node_plugins::device_plugin::registration_server::Registration;
use node_plugins::device_plugin::{DevicePluginOptions, Empty, RegisterRequest};
use node_plugins::{Channel, Request, Response, Status};
use volumes::kubelet_dir::DEVICE_PLUGINS;
use volumes::plugin_calls::{REGISTRATION_TIMEOUT, call};

use super::{API_VERSION, report};
use crate::context::Context;

/// Wait before a plugin whose socket still exists is called again.
const RECONNECT: Duration = Duration::from_secs(1);
/// Number of failed connections in a row after which a plugin must register again.
const ATTEMPTS_MAX: u32 = 30;

/// A connected plugin.
#[derive(Debug)]
pub(super) struct Plugin {
    pub client: DevicePluginClient<Channel>,
    pub options: DevicePluginOptions,
}

/// The service at `device-plugins/kubelet.sock`.
pub(super) struct Registrar(pub Arc<Context>);

#[async_trait::async_trait]
impl Registration for Registrar {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let RegisterRequest { version, endpoint, resource_name } = request.into_inner();
        if version != API_VERSION {
            return Err(Status::invalid_argument(format!("this node supports {API_VERSION}, not {version:?}")));
        }
        let name = Path::new(&endpoint).file_name().ok_or_else(|| Status::invalid_argument("the endpoint is empty"))?;

        register(&self.0, resource_name, self.0.storage.kubelet_dir.join(DEVICE_PLUGINS).join(name))?;
        Ok(Response::new(Empty {}))
    }
}

/// Starts following the plugin of a resource, in place of an earlier one.
///
/// # Errors
/// If the name is not that of an extended resource.
pub(crate) fn register(context: &Arc<Context>, resource: String, endpoint: PathBuf) -> Result<(), Status> {
    // An invalid name would make the API refuse every status of the Node.
    if !api_kinds::is_extended_resource(&resource) {
        return Err(Status::invalid_argument(format!(
            "the resource name {resource:?} is invalid: use VENDOR.DOMAIN/NAME"
        )));
    }

    let mut state = context.devices.state();
    let entry = state.resources.entry(resource.clone()).or_default();
    entry.watch.take().inspect(|earlier| earlier.abort());
    entry.watch = Some(context.seam.spawn("device plugin", follow(Arc::clone(context), resource, endpoint)));
    Ok(())
}

async fn follow(context: Arc<Context>, resource: String, endpoint: PathBuf) {
    let mut failures = 0;
    while failures < ATTEMPTS_MAX {
        let outcome = watch(&context, &resource, &endpoint).await;
        let plugin = context.devices.state().resources.get_mut(&resource).and_then(|entry| entry.plugin.take());
        report(&context);

        if plugin.is_some() || failures == 0 {
            tracing::warn!(
                resource,
                error = outcome.err().as_ref().map(Status::message),
                "a device plugin is unavailable"
            );
        }
        failures = if plugin.is_some() { 1 } else { failures + 1 };
        context.seam.sleep(RECONNECT).await;
    }
}

async fn watch(context: &Context, resource: &str, endpoint: &Path) -> Result<(), Status> {
    let mut client = DevicePluginClient::new(node_plugins::connect(endpoint));
    let options =
        call(&context.seam, REGISTRATION_TIMEOUT, Empty {}, |request| client.get_device_plugin_options(request))
            .await?;
    // The response begins only with the first list, which may take long.
    let mut lists = client.list_and_watch(Empty {}).await?.into_inner();
    let plugin = Arc::new(Plugin { client, options });

    while let Some(mut list) = lists.message().await? {
        list.devices.sort_by(|first, second| first.id.cmp(&second.id));
        list.devices.dedup_by(|first, second| first.id == second.id);
        let count = list.devices.len();
        let recorded = context.devices.update(|checkpoint| checkpoint.capacity.extend([(resource.to_owned(), count)]));
        recorded.await.map_err(|error| Status::internal(error.to_string()))?;

        if let Some(entry) = context.devices.state().resources.get_mut(resource) {
            (entry.plugin, entry.devices, entry.absent_since) = (Some(Arc::clone(&plugin)), list.devices, None);
        }
        report(context);
    }
    Ok(())
}
