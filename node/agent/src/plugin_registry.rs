//! Finds CSI drivers and device plugins by their sockets in `plugins_registry`.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use node_plugins::registration::registration_client::RegistrationClient;
use node_plugins::registration::{InfoRequest, PluginInfo, RegistrationStatus};
use seam::Task;
use volumes::csi;
use volumes::kubelet_dir::PLUGIN_REGISTRY;
use volumes::plugin_calls::{REGISTRATION_TIMEOUT, RegistrationError, call};

use crate::context::Context;
use crate::devices;
use crate::pods::Pods;

/// Interval at which the directory is read.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of levels of subdirectories that are searched.
const DEPTH_MAX: u32 = 8;
/// First and longest wait before a failed registration is tried again.
const RETRY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));

/// Serves and watches the kubelet directory, from the moment that something needs it.
pub(crate) async fn run(context: Arc<Context>, pods: Arc<Pods>, client: Client) {
    context.storage.kubelet_dir.ready().await;
    futures::join!(Box::pin(watch_sockets(&context, client)), Box::pin(devices::serve(&context, pods)));
}

/// Inode and change time of a socket, which tell it from an earlier one of the same name.
type SocketIdentity = (u64, i64, i64);

/// Lists the sockets in a directory, and in `depth` levels of directories below it. Links are not followed.
fn list_sockets(directory: &Path, depth: u32) -> BTreeMap<PathBuf, SocketIdentity> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut sockets = BTreeMap::new();
    for entry in entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".")) {
        let Ok(file) = entry.metadata() else { continue };
        if file.file_type().is_socket() {
            sockets.insert(entry.path(), (file.ino(), file.ctime(), file.ctime_nsec()));
        } else if file.is_dir() && depth > 0 {
            sockets.extend(list_sockets(&entry.path(), depth - 1));
        }
    }
    sockets
}

async fn watch_sockets(context: &Arc<Context>, client: Client) {
    let directory = context.storage.kubelet_dir.join(PLUGIN_REGISTRY);
    let mut known: BTreeMap<PathBuf, (SocketIdentity, Task)> = BTreeMap::new();
    loop {
        let found = list_sockets(&directory, DEPTH_MAX);
        let outdated: Vec<_> =
            known.extract_if(.., |socket, (identity, _)| found.get(socket) != Some(identity)).collect();
        for (socket, (_, task)) in outdated {
            task.abort();
            task.ended().await;
            csi::unregister(&context.storage, &client, &socket, found.contains_key(&socket)).await;
        }

        for (socket, identity) in found {
            known.entry(socket).or_insert_with_key(|socket| {
                let registration = keep_registering(Arc::clone(context), client.clone(), socket.clone());
                (identity, context.seam.spawn("plugin registration", registration))
            });
        }
        devices::expire_resources(context).await;
        context.seam.sleep(SCAN_INTERVAL).await;
    }
}

async fn keep_registering(context: Arc<Context>, client: Client, socket: PathBuf) {
    let (mut wait, longest_wait) = RETRY;
    while let Err(error) = register(&context, &client, &socket).await {
        tracing::warn!(%error, socket = %socket.display(), "cannot register a plugin; retrying");
        context.seam.sleep(wait).await;
        wait = longest_wait.min(wait * 2);
    }
}

async fn register(context: &Arc<Context>, client: &Client, socket: &Path) -> Result<(), RegistrationError> {
    let mut plugin = RegistrationClient::new(node_plugins::connect(socket));
    let info = call(&context.seam, REGISTRATION_TIMEOUT, InfoRequest {}, |request| plugin.get_info(request)).await?;

    let outcome = accept(context, client, socket, info).await;
    // A registrar exits when it hears of a failure, which an outage of the API does not justify.
    if !matches!(outcome, Err(RegistrationError::Api(_))) {
        let error = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let status = RegistrationStatus { plugin_registered: outcome.is_ok(), error };
        call(&context.seam, REGISTRATION_TIMEOUT, status, |request| plugin.notify_registration_status(request)).await?;
    }
    outcome
}

async fn accept(
    context: &Arc<Context>,
    client: &Client,
    socket: &Path,
    info: PluginInfo,
) -> Result<(), RegistrationError> {
    let endpoint = match info.endpoint.trim_start_matches("unix://") {
        "" => socket.to_owned(),
        path => context.storage.kubelet_dir.translate(Path::new(path)).unwrap_or_else(|| path.into()),
    };
    let supports = |wanted: fn(&str) -> bool| info.supported_versions.iter().any(|version| wanted(version));

    match info.r#type.as_str() {
        "CSIPlugin" if supports(|version| version.trim_start_matches('v').starts_with("1.")) => {
            csi::register(&context.storage, client, info.name, socket, endpoint).await
        }
        "DevicePlugin" if supports(|version| version == devices::API_VERSION) => {
            Ok(devices::register(context, info.name, endpoint)?)
        }
        other => Err(RegistrationError::Refused(format!(
            "this node supports CSI 1 and device plugins of {}, but not {other} {:?}",
            devices::API_VERSION,
            info.supported_versions
        ))),
    }
}
