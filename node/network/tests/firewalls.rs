//! Tests pods beside the rules of other programs, which drop what they do not know. The rules are those that the programs
//! install, without what concerns other traffic. Needs root, nftables, iproute2 and iptables, and fails with the reason
//! without them.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

use network::contract::{ExternalPolicy, PodNetwork, PortAddress, Protocol, ServicePort};
use network::firewall::{BlockedTraffic, Exposure, HostFirewall, PodTraffic, PortUser};
use network::{Network, NetworkConfig};

use crate::common::{machine, on_node, port, probe, request, run, serve, services_with, two_pods};

const DOCKER: &str = "*filter
:INPUT ACCEPT [0:0]
:FORWARD DROP [0:0]
:OUTPUT ACCEPT [0:0]
:DOCKER - [0:0]
:DOCKER-ISOLATION-STAGE-1 - [0:0]
:DOCKER-ISOLATION-STAGE-2 - [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-ISOLATION-STAGE-1
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o docker0 -j DOCKER
-A FORWARD -i docker0 ! -o docker0 -j ACCEPT
-A FORWARD -i docker0 -o docker0 -j ACCEPT
-A DOCKER-ISOLATION-STAGE-1 -i docker0 ! -o docker0 -j DOCKER-ISOLATION-STAGE-2
-A DOCKER-ISOLATION-STAGE-1 -j RETURN
-A DOCKER-ISOLATION-STAGE-2 -o docker0 -j DROP
-A DOCKER-ISOLATION-STAGE-2 -j RETURN
-A DOCKER-USER -j RETURN
COMMIT
";

const UFW: &str = "*filter
:INPUT DROP [0:0]
:FORWARD DROP [0:0]
:OUTPUT ACCEPT [0:0]
:ufw-after-forward - [0:0]
:ufw-after-input - [0:0]
:ufw-before-forward - [0:0]
:ufw-before-input - [0:0]
:ufw-not-local - [0:0]
:ufw-skip-to-policy-input - [0:0]
:ufw-user-forward - [0:0]
:ufw-user-input - [0:0]
:ufw-user-limit - [0:0]
:ufw-user-limit-accept - [0:0]
-A INPUT -j ufw-before-input
-A INPUT -j ufw-after-input
-A FORWARD -j ufw-before-forward
-A FORWARD -j ufw-after-forward
-A FORWARD -j REJECT
-A ufw-after-input -p udp -m udp --dport 137 -j ufw-skip-to-policy-input
-A ufw-before-forward -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-forward -p icmp -m icmp --icmp-type 8 -j ACCEPT
-A ufw-before-forward -j ufw-user-forward
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -j ufw-not-local
-A ufw-before-input -j ufw-user-input
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -j DROP
-A ufw-skip-to-policy-input -j DROP
-A ufw-user-limit -j REJECT
-A ufw-user-limit-accept -j ACCEPT
COMMIT
";

/// The node's interfaces are in the zone `trusted` already.
const FIREWALLD: &str = "table inet firewalld {
    set friends { type ipv4_addr; flags interval; elements = { 198.51.100.64/26 } }
    chain filter_IN_public { tcp dport 22 accept; ip saddr @friends accept; meta l4proto { icmp, ipv6-icmp } accept; reject with icmpx admin-prohibited; }
    chain filter_FWD_public { reject with icmpx admin-prohibited; }
    chain filter_IN_trusted { accept; }
    chain filter_INPUT_ZONES { iifname \"brtest*\" goto filter_IN_trusted; goto filter_IN_public; }
    chain filter_FORWARD_ZONES { iifname \"brtest*\" accept; goto filter_FWD_public; }
    chain filter_INPUT {
        type filter hook input priority filter + 10; policy accept;
        ct state { established, related } accept; ct status dnat accept; iifname lo accept; ct state invalid drop
        jump filter_INPUT_ZONES
        reject with icmpx admin-prohibited
    }
    chain filter_FORWARD {
        type filter hook forward priority filter + 10; policy accept;
        ct state { established, related } accept; ct status dnat accept; iifname lo accept; ct state invalid drop
        jump filter_FORWARD_ZONES
        reject with icmpx admin-prohibited
    }
}
";

/// Gives a text to a command.
fn feed(command: &str, text: &str) {
    let mut words = command.split(' ');
    let mut child = Command::new(words.next().unwrap()).args(words).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    assert!(child.wait().unwrap().success(), "{command}");
}

/// A node with two pods, a node port that leads to the second, and another machine on its link.
struct Host {
    network: Arc<Network>,
    firewall: HostFirewall,
    traffic: PodTraffic,
    pods: [PodNetwork; 2],
    neighbour: PathBuf,
}

impl Host {
    async fn start(config: &NetworkConfig) -> Self {
        let (network, a, b) = two_pods(config).await;
        let node_port = ServicePort {
            port: 30080,
            external: Some(ExternalPolicy::Cluster),
            ..port("0.0.0.0", &[(b.addresses[0], 8080)])
        };
        network.set_services(&services_with([node_port])).await.unwrap();

        let neighbour = config.run.join("neighbour");
        machine(&neighbour).await;
        run(&format!("ip link add lan up type veth peer name eth0 netns {}", neighbour.display()));
        run("ip addr add 198.51.100.1/24 dev lan");
        for command in ["link set eth0 up", "addr add 198.51.100.2/24 dev eth0", "route add default via 198.51.100.1"] {
            run(&format!("nsenter --net={} ip {command}", neighbour.display()));
        }

        let traffic = PodTraffic::new(config.name.clone(), config.pod_cidrs.clone());
        let firewall = HostFirewall::open(&config.name, config.run.clone()).unwrap();
        Self { network, firewall, traffic, pods: [a, b], neighbour }
    }

    /// Lets the node adapt to the firewall, and returns the command for what is still blocked.
    async fn update(&self) -> String {
        let exposure: Exposure = self.network.exposure().borrow().clone();
        let traffic = self.traffic.with_exposure(&exposure);
        BlockedTraffic::remedy(&self.firewall.update(&traffic).await.unwrap().blocked(&traffic, &exposure, true))
    }

    fn second_pod(&self) -> SocketAddr {
        SocketAddr::new(self.pods[1].addresses[0], 8080)
    }

    async fn expect_pods_work(&self) {
        assert_eq!(request(self.pods[0].netns.as_deref(), self.second_pod()).await, "b 10.1.0.2");
    }

    async fn expect_node_port(&self, is_open: bool) {
        let (from, to) = (Some(self.neighbour.as_path()), "198.51.100.1:30080".parse().unwrap());
        let answer = if is_open { request(from, to).await } else { probe(from, to).await };
        assert_eq!(answer.starts_with("b "), is_open, "{answer}");
    }

    async fn stop(self) {
        nix::mount::umount2(&self.neighbour, nix::mount::MntFlags::MNT_DETACH).unwrap();
        self.network.cleanup().await.unwrap();
    }
}

fn rules_of(iptables: &str) -> String {
    String::from_utf8(Command::new(iptables).arg("-S").output().unwrap().stdout).unwrap()
}

#[test]
fn pods_and_node_ports_work_beside_docker() {
    for iptables in ["iptables-nft", "iptables-legacy"] {
        on_node(false, move |config| async move {
            let host = Host::start(&config).await;
            feed(&format!("{iptables}-restore"), DOCKER);
            let original = rules_of(iptables);
            assert_eq!(probe(host.pods[0].netns.as_deref(), host.second_pod()).await, "TimedOut");

            assert_eq!(host.update().await, "");
            host.expect_pods_work().await;
            host.expect_node_port(true).await;

            // The administrator's rules come first.
            run(&format!("{iptables} -I DOCKER-USER 1 -i lan -j REJECT"));
            host.update().await;
            host.expect_node_port(false).await;
            run(&format!("{iptables} -D DOCKER-USER 1"));

            host.stop().await;
            assert_eq!(rules_of(iptables), original);
        });
    }
}

#[test]
fn pods_work_beside_ufw_and_docker_and_node_ports_follow_its_rules() {
    for iptables in ["iptables-nft", "iptables-legacy"] {
        on_node(false, move |config| async move {
            let host = Host::start(&config).await;
            feed(&format!("{iptables}-restore"), DOCKER);
            host.update().await;
            feed(&format!("{iptables}-restore --noflush"), UFW);

            assert_eq!(host.update().await, "ufw allow 30080/tcp");
            let adapted = rules_of(iptables);
            host.expect_pods_work().await;
            host.expect_node_port(false).await;
            assert!(!probe(Some(&host.neighbour), host.second_pod()).await.starts_with("b "), "the pod's own address");
            host.update().await;
            assert_eq!(rules_of(iptables), adapted);

            for (source, is_open) in [("198.51.100.3", false), ("198.51.100.0/24", true)] {
                run(&format!(
                    "{iptables} -A ufw-user-input -s {source} -p tcp -m multiport --dports 80,30000:32767 -j ACCEPT"
                ));
                host.update().await;
                host.expect_node_port(is_open).await;
            }

            host.stop().await;
            assert!(!rules_of(iptables).contains("brtest"));
        });
    }
}

#[test]
fn a_restarted_node_keeps_the_exceptions_for_named_bridges_and_further_ranges() {
    on_node(false, |config| async move {
        let host = Host::start(&config).await;
        feed("iptables-nft-restore", UFW);
        run("iptables-nft -A ufw-user-input -p tcp --dport 30080 -j ACCEPT");
        let node_ranges = vec![([10, 200, 0, 0].into(), 24).into()];
        let earlier = Exposure { node_ranges, bridges: ["shop0".to_owned()].into(), ..Exposure::default() };
        host.firewall.update(&host.traffic.with_exposure(&earlier)).await.unwrap();
        let adapted = rules_of("iptables-nft");
        assert!(adapted.contains("-i shop0") && adapted.contains("-d 10.200.0.0/24"), "{adapted}");

        // Neither the Services, the Nodes nor the Docker networks are known yet.
        let restarted = Network::open(config.clone()).await.unwrap();
        restarted.resume(earlier).await;
        let traffic = host.traffic.with_exposure(&restarted.exposure().borrow());
        HostFirewall::open(&config.name, config.run.clone()).unwrap().update(&traffic).await.unwrap();

        assert_eq!(rules_of("iptables-nft"), adapted);
        host.expect_pods_work().await;
        host.expect_node_port(true).await;
        host.stop().await;
    });
}

/// Firewalld itself accepts every translated connection.
#[test]
fn node_ports_follow_the_rules_of_firewalld() {
    on_node(false, |config| async move {
        let host = Host::start(&config).await;
        feed("nft -f -", FIREWALLD);
        assert_eq!(
            host.update().await,
            "firewall-cmd --permanent --zone=public --add-port=30080/tcp && firewall-cmd --reload"
        );
        host.expect_pods_work().await;
        host.expect_node_port(false).await;

        run("nft delete table inet brtest-firewall");
        assert!(host.firewall.restore().await.unwrap());
        host.expect_node_port(false).await;

        let mut changes = host.network.monitor().firewall_changes();
        run("nft add element inet firewalld friends { 198.51.100.2 }");
        changes.changed().await.unwrap();
        host.update().await;
        host.expect_node_port(true).await;

        run("nft insert rule inet firewalld filter_IN_public tcp dport 30080 drop");
        host.update().await;
        host.expect_node_port(false).await;
        run("nft delete table inet firewalld");
        assert_eq!(host.update().await, "");
        host.expect_node_port(true).await;
        host.stop().await;
    });
}

#[test]
fn pods_reach_the_ports_of_the_cluster_and_those_that_the_firewall_opens() {
    // Firewalld 2 leads an interface to its zone with several rules.
    let firewalld_2 =
        FIREWALLD.replace("goto filter_IN_trusted;", "jump filter_IN_trusted; iifname \"brtest*\" accept;");
    let by_source =
        FIREWALLD.replace("_ZONES { iifname", "_ZONES { ip saddr 10.1.0.0/24 goto filter_IN_trusted; iifname");
    let by_source =
        by_source.replace("FORWARD_ZONES { ip saddr 10.1.0.0/24 goto filter_IN_trusted;", "FORWARD_ZONES {");
    let open_in_firewalld =
        "nft insert rule inet firewalld filter_IN_public ip saddr 10.1.0.0/24 tcp dport 5432 accept";
    for (program, rules, open) in [
        (
            "iptables-nft-restore",
            UFW.to_owned(),
            "iptables-nft -A ufw-user-input -s 10.1.0.0/24 -p tcp --dport 5432 -j ACCEPT",
        ),
        ("nft -f -", firewalld_2, open_in_firewalld),
        ("nft -f -", by_source, open_in_firewalld),
    ] {
        on_node(false, move |config| async move {
            let host = Host::start(&config).await;
            let machine = PodNetwork { netns: None, addresses: vec![[198, 51, 100, 1].into()] };
            let address = machine.addresses[0];
            for (name, port) in [("database", 5432), ("endpoint", 10250), ("api", 6443)] {
                serve(&machine, name, port).await;
            }
            host.network
                .expose(PortUser::NodeEndpoint, [PortAddress { address, protocol: Protocol::Tcp, port: 10250 }]);
            host.network.set_services(&services_with([port("10.96.0.1", &[(address, 6443)])])).await.unwrap();
            feed(program, &rules);
            assert_eq!(host.update().await, "");

            let pod = host.pods[0].netns.as_deref();
            assert_eq!(request(pod, (address, 10250).into()).await, "endpoint 10.1.0.2");
            assert_eq!(request(pod, "10.96.0.1:80".parse().unwrap()).await, "api 10.1.0.2");
            assert!(!probe(pod, (address, 5432).into()).await.starts_with("database"), "{rules}");

            run(open);
            host.update().await;
            assert_eq!(request(pod, (address, 5432).into()).await, "database 10.1.0.2");
            host.stop().await;
        });
    }
}

#[test]
fn node_ports_have_the_rate_limits_of_the_firewall() {
    // The rules of `ufw limit`, with a time in which no test runs out.
    let rule = "-A ufw-user-input -p tcp --dport 30080";
    let recent = format!("{rule} -m conntrack --ctstate NEW -m recent");
    let limit = format!(
        "{recent} --set\n{recent} --update --seconds 3000 --hitcount 6 -j ufw-user-limit\n{rule} -j ufw-user-limit-accept\nCOMMIT"
    );
    let rich_rule = "tcp dport 30080 limit rate 1/hour accept; tcp dport 22";
    for (program, rules) in [
        ("iptables-nft-restore", UFW.replace("COMMIT", &limit)),
        ("nft -f -", FIREWALLD.replace("tcp dport 22", rich_rule)),
    ] {
        on_node(false, move |config| async move {
            let host = Host::start(&config).await;
            feed(program, &rules);
            assert_eq!(host.update().await, "");
            for is_open in [true, true, true, true, true, false] {
                host.expect_node_port(is_open).await;
            }
            host.stop().await;
        });
    }
}

#[test]
fn pods_work_beside_another_firewall_after_the_remedy() {
    on_node(false, |config| async move {
        let host = Host::start(&config).await;
        feed("nft -f -", "table inet mine { chain passing { type filter hook forward priority 0; policy drop; }; }");
        feed("iptables-nft-restore", "*filter\n:INPUT DROP [0:0]\nCOMMIT\n");

        let remedy = host.update().await;
        assert!(Command::new("sh").args(["-c", &remedy]).status().unwrap().success(), "{remedy}");
        assert_eq!(host.update().await, "");
        host.expect_pods_work().await;
        host.expect_node_port(true).await;
        host.stop().await;
    });
}
