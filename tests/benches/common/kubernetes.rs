//! etcd and kube-apiserver, as the peers of a comparison.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::credentials::Credentials;
use super::process::{self, Process};
use super::target::Target;

/// Environment variable with the path of a kube-apiserver; by default it is found in `PATH`.
pub(crate) const KUBE_APISERVER: &str = "KUBE_APISERVER";

/// A running etcd.
pub(crate) struct Etcd {
    pub(crate) process: Process,
    /// Its HTTP gateway, without TLS.
    pub(crate) target: Target,
    address: SocketAddr,
}

/// A running kube-apiserver.
pub(crate) struct ApiServer {
    pub(crate) process: Process,
    pub(crate) target: Target,
    pub(crate) credentials: Credentials,
}

/// Finds a program by an environment variable with its path, or in `PATH`.
pub(crate) fn program(variable: &str, name: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).or_else(|| process::find(name))
}

impl Etcd {
    /// Starts it, with its data in `folder`.
    pub(crate) async fn start(program: &Path, folder: &Path) -> anyhow::Result<Self> {
        let (address, peers) = (process::free_address()?, process::free_address()?);
        let target = Target::plain(address);
        let mut process = Process::start("etcd", program, &etcd_arguments(folder, address, peers), folder)?;
        process.ready(&target, "/health").await?;
        Ok(Self { process, target, address })
    }
}

impl ApiServer {
    /// Starts it, with its credentials in `folder`.
    pub(crate) async fn start(program: &Path, folder: &Path, etcd: &Etcd) -> anyhow::Result<Self> {
        let address = process::free_address()?;
        let credentials = Credentials::create(folder, address)?;
        let arguments = server_arguments(&credentials, address, etcd.address);
        let mut process = Process::start("kube-apiserver", program, &arguments, folder)?;
        let target = Target::from_kubeconfig(&credentials.kubeconfig).await?;
        process.ready(&target, "/readyz").await?;
        process.ready(&target, "/api/v1/namespaces/default").await?;
        Ok(Self { process, target, credentials })
    }
}

fn etcd_arguments(folder: &Path, clients: SocketAddr, peers: SocketAddr) -> Vec<String> {
    let (clients, peers) = (format!("http://{clients}"), format!("http://{peers}"));
    vec![
        "--name=bench".into(),
        format!("--initial-cluster=bench={peers}"),
        format!("--listen-client-urls={clients}"),
        format!("--advertise-client-urls={clients}"),
        format!("--listen-peer-urls={peers}"),
        format!("--initial-advertise-peer-urls={peers}"),
        format!("--data-dir={}", folder.join("etcd").display()),
    ]
}

/// Every client with a certificate is authorized, so that authorization is not measured.
fn server_arguments(credentials: &Credentials, address: SocketAddr, etcd: SocketAddr) -> Vec<String> {
    vec![
        format!("--etcd-servers=http://{etcd}"),
        format!("--bind-address={}", address.ip()),
        format!("--advertise-address={}", address.ip()),
        format!("--secure-port={}", address.port()),
        format!("--tls-cert-file={}", credentials.certificate.display()),
        format!("--tls-private-key-file={}", credentials.key.display()),
        format!("--client-ca-file={}", credentials.authority.display()),
        format!("--service-account-key-file={}", credentials.public.display()),
        format!("--service-account-signing-key-file={}", credentials.key.display()),
        "--service-account-issuer=https://bench.invalid".into(),
        "--service-cluster-ip-range=10.0.0.0/24".into(),
        "--endpoint-reconciler-type=none".into(),
        "--authorization-mode=AlwaysAllow".into(),
        "--anonymous-auth=false".into(),
    ]
}
