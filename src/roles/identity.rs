//! Identity of a node whose servers are on other machines. Its keys are generated here and never leave the machine; the
//! cluster certifies them on request.

mod connection;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use api::requester::NODES;
use api_client::{empty_request, json_request};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cli::Client;
use http::Method;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use seam::Seam;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use server::cluster_info::{self, ClusterInfo};
use server::pki::{CertificateKeyPair, kubeconfig};

use super::addresses::{JoinTarget, Ranges};
use super::join::{JoinClient, has_foreign_token, parse_versioned, with_any_member};
use super::machine_id::join_key;
use super::private_files::write_private_durably;

/// File in the data directory, and the version of its format.
const FILE: &str = "identity.json";
const VERSION: u32 = 1;
/// Name of the cluster in the node's kubeconfig.
const CLUSTER: &str = "bireme";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// Requested lifetime of certificates in seconds, and the remaining time at which they are renewed.
const LIFE: i64 = 365 * 86_400;
const RENEWED_BEFORE: i64 = LIFE / 3;
/// Timeout of a certificate request. It is approved automatically, but there may be an election.
const APPROVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which a request is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Longest sleep before a renewal, in seconds: clocks are adjusted, and machines are suspended.
const SLEEP_MAX: i64 = 86_400;
/// Delay after a failed renewal.
pub(crate) const RETRY_DELAY: Duration = Duration::from_hours(1);

/// Error of a node that has neither an identity nor a cluster to join.
const NOT_JOINED: &str = "this machine has not joined a cluster: pass --join with the address of an API server, and --token with a token from `bireme token`";

/// Credentials of a node: its kubeconfig, the certificate and key of its endpoint, and the authorities of the endpoint's
/// clients: of the API server, and of users.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeCredentials {
    pub(crate) kubeconfig: String,
    pub(crate) serving_certificate: String,
    pub(crate) serving_key: String,
    pub(crate) client_authority: String,
    #[serde(default)]
    pub(crate) user_authority: String,
}

/// Identity of a joined node, as its data directory has it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Identity {
    version: u32,
    /// Name of the node.
    node: String,
    /// `HOST:PORT` of the server through which it joined.
    server: String,
    about: ClusterInfo,
    /// Certificate and key with which it authenticates to servers.
    client: CertificateKeyPair,
    /// Certificate and key of its own endpoint.
    serving: CertificateKeyPair,
    /// Time at which both were certified, in seconds since 1970.
    since: i64,
    /// Certificates that `about.servers` had before rotations, PEM. They are not trusted, and only identify the token that the
    /// node once joined with.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    former_servers: String,
}

impl std::fmt::Debug for Identity {
    /// Leaves out the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("node", &self.node).field("server", &self.server).finish_non_exhaustive()
    }
}

impl Identity {
    /// Loads the identity from the data directory. If there is none, it has expired, or the token belongs to another
    /// cluster, the node joins with the token.
    pub(crate) async fn load_or_join(
        data: &Path,
        node: &str,
        join_target: Option<&JoinTarget>,
    ) -> anyhow::Result<Self> {
        let identity = Self::read_as(data, node)?;
        let identity = match (identity.filter(|identity| identity.seconds_left() > 0), join_target) {
            (Some(earlier), Some(target)) if has_foreign_token(target, &earlier.known_servers()) => {
                return earlier.join_again(data, target).await;
            }
            (Some(identity), Some(target)) => Some(identity.follow_addresses(data, &target.addresses).await?),
            (identity, _) => identity,
        };
        match identity {
            // Early releases did not save the authority of users, whose certificates the node would refuse.
            Some(identity) if identity.seconds_left() > RENEWED_BEFORE && !identity.about.users.is_empty() => {
                Ok(identity)
            }
            // It is still valid. If no server responds now, it is renewed later.
            Some(identity) => Ok(identity.renew(data).await.unwrap_or(identity)),
            None => {
                let join_target = join_target.context(NOT_JOINED)?;
                Self::join(data, node, join_target).await?.save(data)
            }
        }
    }

    /// Fails if [`Identity::load_or_join`] would, whatever the cluster responds.
    pub(super) fn check(data: &Path, node: &str, join_target: Option<&JoinTarget>) -> anyhow::Result<()> {
        match Self::read_as(data, node)? {
            Some(identity) if identity.seconds_left() > 0 => Ok(()),
            _ => super::join::token_of(join_target.context(NOT_JOINED)?).map(drop),
        }
    }

    /// Reads the identity in a data directory, which must be that of this node.
    fn read_as(data: &Path, node: &str) -> anyhow::Result<Option<Self>> {
        let identity = Self::read(&data.join(FILE))?;
        if let Some(Self { node: name, .. }) = &identity {
            let dir = data.display();
            anyhow::ensure!(
                name == node,
                "{dir} belongs to node {name}: pass --node-name {name}, or use another --data-dir"
            );
        }
        Ok(identity)
    }

    /// Gets certificates with a token.
    async fn join(data: &Path, node: &str, join_target: &JoinTarget) -> anyhow::Result<Self> {
        let key = join_key(data)?;
        let identity = with_any_member(join_target, async |client| {
            let about: ClusterInfo = client.get_versioned(cluster_info::PATH, cluster_info::VERSION).await?;
            let client_credentials =
                request_certificate(client.client(), node, CertificatePurpose::Client, &key).await?;
            Self::with_serving_certificate(node, client.address(), about, client_credentials).await
        });
        Box::pin(identity).await
    }

    /// Replaces this identity with one of the token's cluster, such as one that was restored without its keys.
    async fn join_again(&self, data: &Path, join_target: &JoinTarget) -> anyhow::Result<Self> {
        let file = data.join(FILE);
        let identity = Self::join(data, &self.node, join_target).await.with_context(|| {
            format!(
                "the token does not match the CA certificate in {} (remove --token to keep using that one), and joining \
                 the token's cluster failed",
                file.display(),
            )
        })?;
        // Pods that still run have addresses in the earlier ranges.
        anyhow::ensure!(
            identity.about.network == self.about.network,
            "the token's cluster has another CA certificate and other address ranges than {}: to move this node there, \
             run `bireme down --data-dir {}`, delete that file, and start the node again",
            file.display(),
            data.display(),
        );
        identity.save(data)
    }

    /// Uses the addresses of `--join` if the saved one is not among them. An address is saved only once it has worked,
    /// so that a typing error does not outlast the next start.
    async fn follow_addresses(self, data: &Path, addresses: &[String]) -> anyhow::Result<Self> {
        let Some(first) = addresses.first().filter(|_| !addresses.contains(&self.server)) else { return Ok(self) };
        match self.find_server(addresses).await {
            Some(server) => Self { server: server.clone(), ..self }.save(data),
            None => Ok(Self { server: first.clone(), ..self }),
        }
    }

    fn read(file: &Path) -> anyhow::Result<Option<Self>> {
        let text = match std::fs::read(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.with_context(|| format!("cannot read {}", file.display()))?,
        };
        let corrupt = || format!("{} is corrupt: delete it, and join again with --join and --token", file.display());
        let value: Value = serde_json::from_slice(&text).with_context(corrupt)?;
        let version = &value["version"];
        anyhow::ensure!(version == VERSION, "{} has version {version}, this release reads {VERSION}", file.display());
        serde_json::from_value(value).with_context(corrupt)
    }

    /// Requests the certificate of the node's endpoint, with the client certificate that the node has.
    async fn with_serving_certificate(
        node: &str,
        server: &str,
        about: ClusterInfo,
        client: CertificateKeyPair,
    ) -> anyhow::Result<Self> {
        let node = node.to_owned();
        let server = server.to_owned();
        let since = Seam::real().now().as_second();
        let serving = client.clone();
        let mut identity =
            Self { version: VERSION, node, server, about, client, serving, since, former_servers: String::new() };
        identity.serving = request_certificate(
            &identity.connect(&identity.server).await?,
            &identity.node,
            CertificatePurpose::Serving,
            &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )
        .await?;
        Ok(identity)
    }

    fn save(self, data: &Path) -> anyhow::Result<Self> {
        write_private_durably(&data.join(FILE), &serde_json::to_string(&self)?)?;
        Ok(self)
    }

    async fn connect(&self, server: &str) -> anyhow::Result<Client> {
        Ok(Client::from_kubeconfig(&self.kubeconfig(server)).await?)
    }

    fn kubeconfig(&self, server: &str) -> String {
        let user = format!("system:node:{}", self.node);
        kubeconfig(CLUSTER, &format!("https://{server}"), &self.about.servers, &user, &self.client)
    }

    /// Returns the remaining lifetime of the certificates in seconds.
    fn seconds_left(&self) -> i64 {
        self.since + LIFE - Seam::real().now().as_second()
    }

    /// Generates new keys, and has them certified by any known member that responds. The cluster's authorities are read
    /// again.
    pub(crate) async fn renew(&self, data: &Path) -> anyhow::Result<Self> {
        self.renew_if(data, |_| true).await
    }

    /// Renews the identity if the cluster has other CAs now.
    pub(crate) async fn follow_rotation(&self, data: &Path) -> anyhow::Result<Self> {
        self.renew_if(data, |about| about.users != self.about.users).await
    }

    async fn renew_if(&self, data: &Path, is_due: impl Fn(&ClusterInfo) -> bool) -> anyhow::Result<Self> {
        let members = agent::known_members(&agent_dir(data));
        let mut last_error = None;
        for server in std::iter::once(&self.server).chain(&members) {
            let renewed = async {
                let client = self.connect(server).await?;
                let about = client.json(empty_request(Method::GET, cluster_info::PATH, "application/json")?).await?;
                let about: ClusterInfo = parse_versioned(about, server, cluster_info::VERSION)?;
                if !is_due(&about) {
                    return Ok(None);
                }
                let client = request_certificate(
                    &client,
                    &self.node,
                    CertificatePurpose::Client,
                    &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
                )
                .await?;
                Self::with_serving_certificate(&self.node, server, about, client).await.map(Some)
            };
            match renewed.await {
                Ok(None) => return Ok(self.clone()),
                Ok(Some(renewed)) => {
                    let is_kept = renewed.about.servers.contains(&self.about.servers);
                    let former_servers = if is_kept { self.former_servers.clone() } else { self.known_servers() };
                    return Self { former_servers, ..renewed }.save(data);
                }
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.unwrap_or_else(|| anyhow::anyhow!("no API server address is known")))
    }

    /// Returns the current and former CAs of the cluster's API servers, PEM.
    fn known_servers(&self) -> String {
        format!("{}{}", self.former_servers, self.about.servers)
    }

    /// Returns the time at which the certificates were issued, in seconds since 1970.
    pub(crate) fn certified_at(&self) -> i64 {
        self.since
    }

    /// Returns `HOST:PORT` of the server through which the node joined.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// Returns the address ranges of the cluster.
    pub(crate) fn ranges(&self) -> anyhow::Result<Ranges> {
        serde_json::from_value(self.about.network.clone()).context("the cluster has no address ranges")
    }

    /// Returns the credentials for the node process.
    pub(crate) fn credentials(&self) -> NodeCredentials {
        NodeCredentials {
            kubeconfig: self.kubeconfig(&self.server),
            serving_certificate: self.serving.certificate.clone(),
            serving_key: self.serving.key.clone(),
            client_authority: self.about.callers.clone(),
            user_authority: self.about.users.clone(),
        }
    }
}

/// Waits until certificates that were issued at `certified_at` must be renewed.
pub(crate) async fn wait_for_renewal(certified_at: i64) {
    loop {
        let seconds = (certified_at + LIFE - RENEWED_BEFORE - Seam::real().now().as_second()).min(SLEEP_MAX);
        match u64::try_from(seconds) {
            Ok(seconds @ 1..) => tokio::time::sleep(Duration::from_secs(seconds)).await,
            _ => return,
        }
    }
}

/// Returns the agent's directory in a data directory.
fn agent_dir(data: &Path) -> PathBuf {
    data.join("node/pods")
}

/// Purpose of a certificate.
#[derive(Clone, Copy, Debug)]
enum CertificatePurpose {
    Client,
    Serving,
}

/// Asks whether a machine may join under a node name, with a dry run of its certificate request.
pub(super) async fn check_name(client: &JoinClient, node: &str, machine_id: &str) -> anyhow::Result<()> {
    let mut request =
        signing_request(node, CertificatePurpose::Client, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?;
    request["metadata"]["annotations"] = json!({api::node_owner::ANNOTATION: machine_id});

    let path = format!("{REQUESTS}?dryRun=All");
    client.json(json_request(Method::POST, &path, "application/json", &request)?).await.map(drop)
}

/// Returns the CertificateSigningRequest for a node's key.
fn signing_request(node: &str, purpose: CertificatePurpose, key: &KeyPair) -> anyhow::Result<Value> {
    let (signer, usage, names) = match purpose {
        CertificatePurpose::Client => ("kubernetes.io/kube-apiserver-client-kubelet", "client auth", Vec::new()),
        CertificatePurpose::Serving => {
            let names = vec![node.to_owned(), "localhost".to_owned(), "127.0.0.1".to_owned()];
            ("kubernetes.io/kubelet-serving", "server auth", names)
        }
    };
    let mut params = CertificateParams::new(names).with_context(|| format!("invalid node name {node}"))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("system:node:{node}"));
    params.distinguished_name.push(DnType::OrganizationName, NODES);
    Ok(json!({
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"generateName": "node-csr-"},
        "spec": {
            "request": STANDARD.encode(params.serialize_request(key)?.pem()?),
            "signerName": signer,
            "usages": ["digital signature", usage],
            "expirationSeconds": LIFE,
        },
    }))
}

/// Has the cluster certify a key.
async fn request_certificate(
    client: &Client,
    node: &str,
    purpose: CertificatePurpose,
    key: &KeyPair,
) -> anyhow::Result<CertificateKeyPair> {
    let request = signing_request(node, purpose, key)?;
    let context = || format!("cannot get a certificate for node {node}");
    let created =
        client.json(json_request(Method::POST, REQUESTS, "application/json", &request)?).await.with_context(context)?;
    let name = created["metadata"]["name"].as_str().with_context(context)?.to_owned();
    let waited = tokio::time::timeout(APPROVAL_TIMEOUT, wait_for_certificate(client, &name)).await;
    let certificate = waited.with_context(|| {
        format!(
            "the certificate of node {node} was not approved within {APPROVAL_TIMEOUT:?}: \
             run `kubectl certificate approve {name}`"
        )
    })?;
    Ok(CertificateKeyPair { certificate: certificate.with_context(context)?, key: key.serialize_pem() })
}

/// Waits until a requested certificate is issued.
async fn wait_for_certificate(client: &Client, name: &str) -> anyhow::Result<String> {
    loop {
        let request =
            client.json(empty_request(Method::GET, &format!("{REQUESTS}/{name}"), "application/json")?).await?;
        let status = &request["status"];
        if let Some(certificate) = status["certificate"].as_str().filter(|certificate| !certificate.is_empty()) {
            return Ok(String::from_utf8(STANDARD.decode(certificate)?)?);
        }
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        if let Some(condition) =
            conditions.find(|condition| ["Denied", "Failed"].iter().any(|kind| condition["type"] == *kind))
        {
            anyhow::bail!(
                "certificate request {name} was denied: {}",
                condition["message"].as_str().unwrap_or_default()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests;
