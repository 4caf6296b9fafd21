//! Device plugins, CDI with its hooks, and the pod resources API.

use std::fs;
use std::io::Write;
use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt};
use node_plugins::device_plugin::device_plugin_server::{DevicePlugin, DevicePluginServer};
use node_plugins::device_plugin::registration_client::RegistrationClient;
use node_plugins::device_plugin::{
    AllocateRequest, AllocateResponse, CdiDevice, ContainerAllocateResponse, Device, DeviceIds, DevicePluginOptions,
    DeviceSpec, Empty, ListAndWatchResponse, PreferredAllocationRequest, PreferredAllocationResponse, RegisterRequest,
};
use node_plugins::pod_resources::GetRequest;
use node_plugins::pod_resources::pod_resources_lister_client::PodResourcesListerClient;
use node_plugins::{Request, Response, Routes, Status};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::node_plugins::{Calls, PluginServer, kubelet_dir};
use crate::support::objects::{TIMEOUT, pod, wait_for_field, wait_for_field_where};
use crate::support::recorded_events::wait_for_event;
use crate::support::wait;

const RESOURCE: &str = "example.com/card";

type Reply<T> = Result<Response<T>, Status>;

/// Offers the devices `a`, `b` and `c` and a broken one, and prefers the last of the available ones.
struct Plugin {
    calls: Calls,
    cdi_device: String,
}

impl Plugin {
    fn serve(self: &Arc<Self>, cluster: &Cluster) -> PluginServer {
        let directory = kubelet_dir(cluster).join("device-plugins");
        wait::until_ok(|| fs::metadata(directory.join("kubelet.sock")));
        let routes = Routes::new(DevicePluginServer::from_arc(Arc::clone(self)));
        let server = PluginServer::start(&directory.join("card.sock"), routes);

        let register = |name: &str| {
            let request =
                RegisterRequest { version: "v1beta1".into(), endpoint: "card.sock".into(), resource_name: name.into() };
            let channel = || node_plugins::connect(&directory.join("kubelet.sock"));
            server.runtime.block_on(async { RegistrationClient::new(channel()).register(request).await })
        };
        wait::until_ok(|| register(RESOURCE));
        assert!(register("cpu").unwrap_err().message().contains("is invalid"));
        server
    }
}

#[async_trait::async_trait]
impl DevicePlugin for Plugin {
    type ListAndWatchStream = BoxStream<'static, Result<ListAndWatchResponse, Status>>;

    async fn get_device_plugin_options(&self, _: Request<Empty>) -> Reply<DevicePluginOptions> {
        Ok(Response::new(DevicePluginOptions { pre_start_required: true, get_preferred_allocation_available: true }))
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Reply<Self::ListAndWatchStream> {
        let devices = [("a", "Healthy"), ("b", "Healthy"), ("c", "Healthy"), ("z", "Unhealthy")]
            .map(|(id, health)| Device { id: id.into(), health: health.into(), topology: None });
        let list = futures::stream::iter([Ok(ListAndWatchResponse { devices: devices.into() })]);
        Ok(Response::new(list.chain(futures::stream::pending()).boxed()))
    }

    async fn get_preferred_allocation(
        &self,
        request: Request<PreferredAllocationRequest>,
    ) -> Reply<PreferredAllocationResponse> {
        let ids = request.get_ref().container_requests[0].available_ids.iter().rev().cloned().collect();
        Ok(Response::new(PreferredAllocationResponse { container_responses: vec![DeviceIds { ids }] }))
    }

    async fn allocate(&self, request: Request<AllocateRequest>) -> Reply<AllocateResponse> {
        let ids = request.get_ref().container_requests[0].ids.concat();
        self.calls.begin("Allocate", &ids).await?;
        let response = ContainerAllocateResponse {
            envs: [("CARDS".into(), ids)].into(),
            devices: vec![DeviceSpec {
                container_path: "/dev/card".into(),
                host_path: "/dev/loop-control".into(),
                permissions: "rw".into(),
            }],
            cdi_devices: vec![CdiDevice { name: self.cdi_device.clone() }],
            ..ContainerAllocateResponse::default()
        };
        Ok(Response::new(AllocateResponse { container_responses: vec![response] }))
    }

    async fn pre_start_container(&self, request: Request<DeviceIds>) -> Reply<Empty> {
        self.calls.begin("PreStart", &request.get_ref().ids.concat()).await?;
        Ok(Response::new(Empty {}))
    }
}

/// Writes a CDI specification, and returns it with the name of its device. As NVIDIA's does, the hook finds the root of
/// the container through the state and the bundle.
fn cdi_specification(cluster: &Cluster) -> (NamedTempFile, String) {
    let kind = format!("test-{}.bireme.dev/card", cluster.instance());
    let library = cluster.folder().join("library");
    fs::write(&library, "mounted\n").unwrap();
    let script = r#"bundle=$(sed 's/.*"bundle":"\([^"]*\)".*/\1/')
        root=$(sed 's/.*"path":"\([^"]*\)".*/\1/' "$bundle/config.json")
        echo "hook-saw-$(cat "$root/lib/card")" > "$root/hook""#;
    let hook = json!({"hookName": "createContainer", "path": "/bin/sh", "args": ["sh", "-c", script], "env": ["PATH=/usr/bin:/bin"]});
    let mount =
        json!({"hostPath": library, "containerPath": "/lib/card", "options": ["ro", "nosuid", "nodev", "bind"]});
    let edits = json!({"env": ["VENDOR=test"], "deviceNodes": [{"path": "/dev/shared", "hostPath": "/dev/zero"}], "additionalGids": [44]});
    let specification = json!({"cdiVersion": "0.7.0", "kind": kind, "devices": [{"name": "0", "containerEdits": edits}],
        "containerEdits": {"hooks": [hook], "mounts": [mount]}});

    fs::create_dir_all("/var/run/cdi").unwrap();
    let mut file = tempfile::Builder::new().suffix(".json").tempfile_in("/var/run/cdi").unwrap();
    write!(file, "{specification}").unwrap();
    (file, format!("{kind}=0"))
}

#[test]
fn containers_get_their_own_devices_keep_them_and_wait_for_their_plugin() {
    let (mut cluster, images) = (Cluster::configured(|_| String::new()), Images::serve());
    let kubectl = cluster.kubectl();
    let (_specification, cdi_device) = cdi_specification(&cluster);
    let plugin = Arc::new(Plugin { calls: Calls::default(), cdi_device });
    let container = |name: &str, count: u32, script: &str| {
        let resources = format!("{{limits: {{{RESOURCE}: {count}}}}}");
        format!("{{name: {name}, image: '{}', resources: {resources}, args: [sh, -c, '{script}']}}", images.busybox())
    };
    let log = |pod: &str, name: &str| {
        wait::until_ok(|| Some(kubectl.run(&["logs", pod, "-c", name]).stdout).filter(|log| !log.is_empty()).ok_or(()))
    };
    let volume = "volumes: [{name: v, hostPath: {path: /var/lib/kubelet/device-plugins}}]";
    kubectl.create(&pod("plugin", &[&container("main", 0, "true")], &[volume, "restartPolicy: Never"]));
    let server = plugin.serve(&cluster);
    wait_for_field_where(&cluster, &kubectl, "node/node", ".status.allocatable", |all| all.contains("card\":\"3\""));
    wait_for_field_where(&cluster, &kubectl, "node/node", ".status.capacity", |all| all.contains("card\":\"4\""));

    let script = "true <> /dev/card && test -c /dev/shared && echo $CARDS $VENDOR $(id -G) $(cat /hook) \
                  $(grep -o \"card ro,nosuid,nodev\" /proc/self/mountinfo); until [ -e /stop ]; do sleep 0.2; done";
    let init = format!("initContainers: [{}]", container("init", 1, "echo $CARDS"));
    kubectl.create(&pod("first", &[&container("main", 2, script)], &[&init]));
    assert_eq!(log("first", "init").trim(), "c");
    assert_eq!(log("first", "main").trim(), "bc test 0 44 hook-saw-mounted card ro,nosuid,nodev");
    assert_eq!(plugin.calls.take("bc"), "Allocate PreStart");

    let request = GetRequest { pod_name: "first".into(), pod_namespace: "default".into() };
    let socket = kubelet_dir(&cluster).join("pod-resources/kubelet.sock");
    let listed = server
        .runtime
        .block_on(async { PodResourcesListerClient::new(node_plugins::connect(&socket)).get(request).await });
    let devices = &listed.unwrap().into_inner().pod_resources.unwrap().containers[0].devices;
    assert_eq!(devices.iter().map(|device| device.device_ids.concat()).collect::<String>(), "bc");

    // The node starts before the plugin, in what it takes for another boot.
    cluster.kill();
    drop(server);
    let checkpoint = cluster.data().join("node/pods/devices.json");
    fs::write(&checkpoint, fs::read_to_string(&checkpoint).unwrap().replace("bootId\":\"", "bootId\":\"old")).unwrap();
    cluster.restart();
    wait_for_field_where(&cluster, &kubectl, "node/node", ".status.allocatable", |all| all.contains("card\":\"0\""));
    wait::until_ok(|| {
        (kubectl.run(&["exec", "first", "--", "sh", "-c", ": > /stop"]).code == Some(0)).then_some(()).ok_or(())
    });
    wait_for_event(&kubectl, "first", "waiting for the device plugin of example.com/card");

    let _server = plugin.serve(&cluster);
    kubectl.create(&pod("second", &[&container("main", 1, "echo $CARDS")], &["restartPolicy: Never"]));
    assert_eq!(log("second", "main").trim(), "a");
    wait_for_field(&cluster, &kubectl, "pod/first", ".status.containerStatuses[0].restartCount", "1");
    assert_eq!(plugin.calls.take("bc"), "Allocate PreStart");

    kubectl.ok(&["delete", "pod/first", TIMEOUT]);
    kubectl.create(&pod("third", &[&container("main", 3, "echo $CARDS")], &["restartPolicy: Never"]));
    assert_eq!(log("third", "main").trim(), "abc");
}
