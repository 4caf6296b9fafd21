//! Clusters of etcd and of Bireme's store, each member in its own process, over plain TCP on loopback.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use tonic::transport::{Channel, Endpoint};

use super::wire::{self, Range, RangeResponse, StatusRequest, WriteResponse};

/// Maximum time until a member responds; after it the member counts as hanging.
const START_MAX: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The software under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Implementation {
    Etcd,
    Ours,
}

pub(crate) const BOTH: [Implementation; 2] = [Implementation::Etcd, Implementation::Ours];

impl Implementation {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Ours => "bireme",
        }
    }
}

pub(crate) struct Member {
    program: PathBuf,
    arguments: Vec<String>,
    log_path: PathBuf,
    process: Option<Child>,
    pub(crate) endpoint: Endpoint,
    pub(crate) channel: Channel,
}

/// A running cluster. Dropping it ends its members.
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
}

/// Resources that processes have used.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ResourceUsage {
    pub(crate) cpu: Duration,
    pub(crate) written: u64,
}

impl Cluster {
    /// Starts `count` members with their data in the folder, and waits until all respond.
    pub(crate) async fn start(implementation: Implementation, count: usize, folder: &Path) -> anyhow::Result<Self> {
        let addresses = (0..2 * count).map(|_| free_address()).collect::<anyhow::Result<Vec<_>>>()?;
        let (clients, peers) = addresses.split_at(count);
        let mut members = Vec::new();
        for nth in 0..count {
            let dir = folder.join(format!("{}-{nth}", implementation.name()));
            let log_path = dir.with_extension("log");
            let (program, arguments) = match implementation {
                Implementation::Etcd => (PathBuf::from("etcd"), etcd_arguments(nth, &dir, clients, peers)),
                Implementation::Ours => {
                    let own =
                        ["store", "member", &dir.display().to_string(), &clients[nth], &peers[nth]].map(str::to_owned);
                    let first = (nth > 0).then(|| peers[0].clone());
                    (std::env::current_exe()?, own.into_iter().chain(first).collect())
                }
            };
            let endpoint = Endpoint::from_shared(format!("http://{}", clients[nth]))?;
            let channel = endpoint.connect_lazy();
            let mut member = Member { program, arguments, log_path, process: None, endpoint, channel };
            member.start()?;
            // Bireme's members join one after another; those of etcd start together.
            if implementation == Implementation::Ours {
                member.ready().await?;
            }
            members.push(member);
        }
        for member in &mut members {
            member.ready().await?;
        }
        Ok(Self { members })
    }

    /// Returns the index of the leader.
    pub(crate) async fn leader(&self) -> anyhow::Result<usize> {
        let started = Instant::now();
        loop {
            for (nth, member) in self.members.iter().enumerate().filter(|(_, member)| member.process.is_some()) {
                let status: Result<WriteResponse, _> =
                    wire::call(&member.channel, wire::STATUS, StatusRequest {}).await;
                let is_leader =
                    |response: WriteResponse| response.header.map(|header| header.member) == Some(response.leader);
                if status.is_ok_and(is_leader) {
                    return Ok(nth);
                }
            }
            anyhow::ensure!(started.elapsed() < START_MAX, "there is no leader");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Resources used by all members together.
    pub(crate) fn resource_usage(&self) -> anyhow::Result<ResourceUsage> {
        let mut all = ResourceUsage::default();
        for id in self.members.iter().filter_map(Member::id) {
            let status = std::fs::read_to_string(format!("/proc/{id}/stat"))?;
            // Fields 14 and 15 of the whole line, in hundredths of a second.
            let fields = status.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
            all.cpu += Duration::from_millis(10) * fields.map(|ticks| ticks.parse::<u32>().unwrap_or(0)).sum::<u32>();
            all.written += read_proc_value(&format!("/proc/{id}/io"), "write_bytes: ")?;
        }
        Ok(all)
    }
}

impl Member {
    pub(crate) fn id(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).stdin(Stdio::null()).stdout(Stdio::null());
        let log = File::options().create(true).append(true).open(&self.log_path)?;
        let process = command.stderr(log).spawn();
        let error = "cannot start a member (etcd is Debian's package etcd-server: apt-get install etcd-server)";
        self.process = Some(process.context(error)?);
        Ok(())
    }

    /// Waits until the member answers a linearizable read.
    pub(crate) async fn ready(&mut self) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let range = Range { key: "ready".into() };
            let read = wire::call::<_, RangeResponse>(&self.channel, wire::RANGE, range);
            if matches!(tokio::time::timeout(Duration::from_secs(1), read).await, Ok(Ok(_))) {
                return Ok(());
            }
            let log = || std::fs::read_to_string(&self.log_path).unwrap_or_default();
            if let Some(status) = self.process.as_mut().map(Child::try_wait).transpose()?.flatten() {
                anyhow::bail!("a member ended with {status}: {}", log());
            }
            anyhow::ensure!(started.elapsed() < START_MAX, "a member does not respond: {}", log());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Anonymous memory of the process, in bytes.
    pub(crate) fn memory(&self) -> anyhow::Result<u64> {
        let id = self.id().context("the member is not running")?;
        Ok(read_proc_value(&format!("/proc/{id}/status"), "RssAnon:")? * 1024)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("cannot kill a member: {error}");
        }
    }
}

/// Reads the number after a name in a file under `/proc`.
fn read_proc_value(path: &str, name: &str) -> anyhow::Result<u64> {
    let text = std::fs::read_to_string(path)?;
    let line =
        text.lines().find_map(|line| line.strip_prefix(name)).with_context(|| format!("{path} has no {name}"))?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}

/// A loopback address with a free port.
fn free_address() -> anyhow::Result<String> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.to_string())
}

fn etcd_arguments(nth: usize, dir: &Path, clients: &[String], peers: &[String]) -> Vec<String> {
    let all: Vec<String> = peers.iter().enumerate().map(|(nth, peer)| format!("m{nth}=http://{peer}")).collect();
    vec![
        format!("--name=m{nth}"),
        format!("--data-dir={}", dir.display()),
        format!("--initial-cluster={}", all.join(",")),
        format!("--listen-client-urls=http://{}", clients[nth]),
        format!("--advertise-client-urls=http://{}", clients[nth]),
        format!("--listen-peer-urls=http://{}", peers[nth]),
        format!("--initial-advertise-peer-urls=http://{}", peers[nth]),
        "--quota-backend-bytes=16000000000".to_owned(),
        "--logger=zap".to_owned(),
        "--log-level=error".to_owned(),
    ]
}
