//! A model of Docker's networks. It writes a script of random changes, each followed by a check of every address and name.

use std::collections::BTreeMap;
use std::process::Command;

use seam::Random;

use crate::docker::search_path;
use crate::support::repository;

/// Number of changes in a script.
const CHANGES: usize = 50;
/// Numbers of containers and networks that can exist at a time.
const CONTAINERS: usize = 4;
const NETWORKS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Internal,
    /// With `enable_icc=false`.
    Isolated,
}

/// The networks, and the last byte of each container's address in each of its networks. All containers run.
#[derive(Default)]
struct Model {
    networks: BTreeMap<usize, Kind>,
    containers: BTreeMap<usize, BTreeMap<usize, u8>>,
}

/// Returns the script for a seed.
pub(super) fn script(seed: u64) -> String {
    let (random, mut model) = (Random::seeded(seed), Model::default());
    let mut lines = vec!["import_box".to_owned()];
    for _ in 0..CHANGES {
        let command = std::iter::repeat_with(|| model.change(&random)).flatten().next().unwrap();
        lines.push(format!("changes+=$'\\n''{command}'; docker {command}"));
        lines.push(format!("check_model <<END\n{}END", model.expectations()));
    }
    lines.join("\n")
}

/// Runs a script against another engine, and removes its containers and networks.
pub(super) fn run_against(socket: &str, script: &str) {
    let folder = tempfile::tempdir().unwrap();
    let cleanup = "docker ps -aqf label=model | xargs -r docker rm -f; docker network prune -f --filter label=model";
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!(". $SCENARIOS/prelude.sh; trap '{cleanup}' EXIT\n{script}")]).current_dir(&folder);
    bash.env("PATH", search_path()).env("DOCKER_HOST", format!("unix://{socket}"));

    let output = bash.env("SCENARIOS", repository("tests/docker")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn address(network: usize, host: u8) -> String {
    format!("198.18.{network}.{host}")
}

impl Model {
    /// Applies a random change and returns its arguments for `docker`, unless it is impossible now.
    fn change(&mut self, random: &Random) -> Option<String> {
        let below = |limit: usize| usize::try_from(random.u64() % limit as u64).unwrap();
        let (container, network) = (below(CONTAINERS), below(NETWORKS));
        let is_member = self.containers.get(&container).map(|own| own.contains_key(&network));

        Some(match (below(8), self.networks.contains_key(&network), is_member) {
            (_, false, _) => {
                let (kind, option) = match below(4) {
                    0 => (Kind::Internal, "--internal"),
                    1 => (Kind::Isolated, "--opt com.docker.network.bridge.enable_icc=false"),
                    _ => (Kind::Plain, ""),
                };
                self.networks.insert(network, kind);
                format!("network create --label model --subnet {}/24 {option} net{network}", address(network, 0))
            }
            (draw, ..) if draw < 4 && self.containers.values().all(|own| !own.contains_key(&network)) => {
                self.networks.remove(&network);
                format!("network rm net{network}")
            }
            (_, _, None) => {
                self.join(container, network);
                let port = format!("127.0.0.1:808{container}:80");
                format!(
                    "run -d --label model --name box{container} --network net{network} -p {port} box serve box{container}"
                )
            }
            (0..=5, _, Some(false)) => {
                self.join(container, network);
                format!("network connect net{network} box{container}")
            }
            (0..=2, _, Some(true)) => {
                self.containers.get_mut(&container)?.remove(&network);
                format!("network disconnect net{network} box{container}")
            }
            (3..=5, _, Some(true)) => {
                for network in self.containers.remove(&container)?.into_keys() {
                    self.join(container, network);
                }
                format!("restart box{container}")
            }
            (6, ..) => {
                self.containers.remove(&container);
                format!("rm --force box{container}")
            }
            _ => return None,
        })
    }

    /// Gives a container the lowest free address of a network.
    fn join(&mut self, container: usize, network: usize) {
        let is_free = |host: &u8| self.containers.values().all(|other| other.get(&network) != Some(host));
        let host = (2..=u8::MAX).find(is_free).unwrap();
        self.containers.entry(container).or_default().insert(network, host);
    }

    /// Returns the lines for `check_model`: the client, and what it must find at an address or for a name.
    fn expectations(&self) -> String {
        let mut lines = Vec::new();
        for (server, addresses) in &self.containers {
            let name = format!("box{server}");
            let answer = |is_reached: bool| if is_reached { name.as_str() } else { "-" };
            let is_published = addresses.keys().any(|network| self.networks[network] != Kind::Internal);
            lines.push(format!("node fetch 127.0.0.1:808{server} {}\n", answer(is_published)));

            for (client, own) in self.containers.iter().filter(|(client, _)| *client != server) {
                let mut shared = Vec::new();
                for (network, host) in addresses {
                    let is_reached = own.contains_key(network) && self.networks[network] != Kind::Isolated;
                    lines.push(format!("box{client} fetch {} {}\n", address(*network, *host), answer(is_reached)));
                    shared.extend(own.contains_key(network).then(|| address(*network, *host)));
                }
                let resolved = if shared.is_empty() { "-".to_owned() } else { shared.join("|") };
                lines.push(format!("box{client} resolve {name} {resolved}\n"));
            }
        }
        lines.concat()
    }
}
