//! Kubernetes with all components of its control plane, as the peer of the comparison.

use std::path::{Path, PathBuf};

use super::cluster::Cluster;
use crate::common::kubernetes::{self, ApiServer, Etcd, KUBE_APISERVER};
use crate::common::process::{self, Process};

/// Requests a second that a component sends at most. By default it holds itself to 20 to 50.
const REQUESTS_PER_SECOND: usize = 100_000;
/// Objects of a kind that a controller works on at once, as many as in Bireme; by default 5 to 20.
const CONCURRENT_OBJECTS: usize = 64;
/// Kinds of controllers whose concurrency matters here.
const CONTROLLERS: [&str; 3] = ["deployment", "replicaset", "gc"];

/// The running components. Those that depend on others end first.
pub(crate) struct KubernetesCluster {
    scheduler: Process,
    manager: Process,
    server: ApiServer,
    etcd: Etcd,
}

/// Paths of etcd, API server, controller manager and scheduler, or the remedy for a missing one.
fn programs() -> Result<[PathBuf; 4], String> {
    let find = |variable: &str, name: &str| {
        kubernetes::program(variable, name).ok_or_else(|| format!("set {variable} to the path of a {name}"))
    };
    Ok([
        process::find("etcd").ok_or_else(|| "install etcd (Debian's etcd-server)".to_owned())?,
        find(KUBE_APISERVER, "kube-apiserver")?,
        find("KUBE_CONTROLLER_MANAGER", "kube-controller-manager")?,
        find("KUBE_SCHEDULER", "kube-scheduler")?,
    ])
}

impl KubernetesCluster {
    /// Starts them, with their data in `folder`. The inner error names a missing program.
    pub(crate) async fn start(folder: &Path) -> anyhow::Result<Result<Self, String>> {
        let [etcd, server, manager, scheduler] = match programs() {
            Ok(programs) => programs,
            Err(missing) => return Ok(Err(missing)),
        };
        let etcd = Etcd::start(&etcd, folder).await?;
        let mut server = ApiServer::start(&server, folder, &etcd).await?;
        let component = |name, program: &Path, more: Vec<String>| {
            let common = [
                format!("--kubeconfig={}", server.credentials.kubeconfig.display()),
                format!("--kube-api-qps={REQUESTS_PER_SECOND}"),
                format!("--kube-api-burst={REQUESTS_PER_SECOND}"),
                "--leader-elect=false".into(),
                "--secure-port=0".into(),
            ];
            Process::start(name, program, &[common.to_vec(), more].concat(), folder)
        };
        let mut controllers: Vec<String> =
            CONTROLLERS.iter().map(|kind| format!("--concurrent-{kind}-syncs={CONCURRENT_OBJECTS}")).collect();
        controllers.push(format!("--service-account-private-key-file={}", server.credentials.key.display()));
        controllers.push(format!("--root-ca-file={}", server.credentials.authority.display()));
        let manager = component("kube-controller-manager", &manager, controllers)?;
        let scheduler = component("kube-scheduler", &scheduler, Vec::new())?;
        // Pods need it, and the controllers create it.
        server.process.ready(&server.target, "/api/v1/namespaces/default/serviceaccounts/default").await?;
        Ok(Ok(Self { scheduler, manager, server, etcd }))
    }

    pub(crate) fn cluster(&self) -> Cluster {
        Cluster {
            prefix: "Kubernetes: ",
            target: self.server.target.clone(),
            store: self.etcd.target.clone(),
            processes: [&self.scheduler, &self.manager, &self.server.process, &self.etcd.process]
                .map(Process::id)
                .into(),
            data: None,
        }
    }
}
