//! `/etc/resolv.conf` of a pod, by `dnsPolicy` and `dnsConfig`.

use std::fmt::Write as _;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use node_client::pod;

/// Limits of Kubernetes. The C library knows no more than three servers.
const SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_LENGTH_MAX: usize = 2048;

/// The cluster's DNS service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDns {
    /// Addresses of its servers.
    pub servers: Vec<IpAddr>,
    /// Cluster domain, e.g. `cluster.local`.
    pub domain: String,
}

/// The three kinds of lines in `/etc/resolv.conf`.
#[derive(Debug, Default)]
pub(crate) struct ResolvConf {
    pub servers: Vec<String>,
    searches: Vec<String>,
    options: Vec<(String, Option<String>)>,
}

/// The text of a pod's `/etc/resolv.conf`. `machine` is the text of the machine's file.
pub fn resolv_conf(pod: &Pod, spec: &PodSpec, cluster: Option<&ClusterDns>, machine: &str) -> String {
    of_pod(pod, spec, cluster, machine).0.write()
}

/// Reports on what a pod's `/etc/resolv.conf` lacks because of its limits, in the words of the kubelet.
pub fn omissions(pod: &Pod, spec: &PodSpec, cluster: Option<&ClusterDns>, machine: &str) -> Vec<String> {
    of_pod(pod, spec, cluster, machine).1
}

/// Whether the pod asks the cluster's DNS servers.
pub(crate) fn asks_cluster_dns(spec: &PodSpec) -> bool {
    match spec.dns_policy.as_deref() {
        Some("ClusterFirstWithHostNet") => true,
        Some("ClusterFirst") | None => spec.host_network != Some(true),
        Some(_) => false,
    }
}

/// `machine` is the text of the machine's file.
fn of_pod(pod: &Pod, spec: &PodSpec, cluster: Option<&ClusterDns>, machine: &str) -> (ResolvConf, Vec<String>) {
    let host_network = spec.host_network == Some(true);
    let machine = ResolvConf::parse(machine);
    let mut resolv_conf = match (spec.dns_policy.as_deref(), cluster) {
        (Some("None"), _) => ResolvConf::default(),
        (_, Some(cluster)) if asks_cluster_dns(spec) => cluster_resolv_conf(pod, cluster, machine),
        (_, Some(cluster)) if !host_network => reachable_from_pods(machine, cluster),
        _ => machine,
    };
    if let Some(config) = &spec.dns_config {
        resolv_conf.servers.extend(config.nameservers.iter().flatten().cloned());
        resolv_conf.searches.extend(config.searches.iter().flatten().cloned());
        for option in config.options.iter().flatten() {
            let Some(name) = &option.name else { continue };
            resolv_conf.options.retain(|(existing, _)| existing != name);
            resolv_conf.options.push((name.clone(), option.value.clone()));
        }
    }
    let omissions = resolv_conf.limit();
    (resolv_conf, omissions)
}

/// The cluster's servers, its search path before the node's, and `ndots:5`, which that path needs.
fn cluster_resolv_conf(pod: &Pod, cluster: &ClusterDns, machine: ResolvConf) -> ResolvConf {
    let domain = &cluster.domain;
    let mut searches = vec![format!("{}.svc.{domain}", pod::namespace(pod)), format!("svc.{domain}"), domain.clone()];
    searches.extend(machine.searches);
    ResolvConf {
        servers: cluster.servers.iter().map(ToString::to_string).collect(),
        searches,
        options: vec![("ndots".to_owned(), Some("5".to_owned()))],
    }
}

/// Replaces servers on the machine's loopback, which only the node can ask, by those of the cluster, which ask them.
fn reachable_from_pods(mut machine: ResolvConf, cluster: &ClusterDns) -> ResolvConf {
    let is_loopback = |server: &String| server.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if machine.servers.iter().any(is_loopback) {
        machine.servers.retain(|server| !is_loopback(server));
        machine.servers.extend(cluster.servers.iter().map(ToString::to_string));
    }
    machine
}

impl ResolvConf {
    /// Reads a file.
    pub(crate) fn parse(text: &str) -> Self {
        let mut resolv_conf = Self::default();
        for line in text.lines() {
            let mut fields = line.split_whitespace();
            match fields.next() {
                Some("nameserver") => resolv_conf.servers.extend(fields.next().map(ToOwned::to_owned)),
                // The last line wins, as in the system's resolver. The root needs no search, and some libraries fail on it.
                Some("search" | "domain") => {
                    let names = fields.map(|name| name.trim_end_matches('.')).filter(|name| !name.is_empty());
                    resolv_conf.searches = names.map(ToOwned::to_owned).collect();
                }
                Some("options") => resolv_conf.options.extend(fields.map(|field| match field.split_once(':') {
                    Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                    None => (field.to_owned(), None),
                })),
                _ => {}
            }
        }
        resolv_conf
    }

    /// Leaves out what exceeds the limits, and says so.
    fn limit(&mut self) -> Vec<String> {
        let mut omissions = Vec::new();
        self.servers = unique(&self.servers);
        self.searches = unique(&self.searches);
        if self.servers.len() > SERVERS_MAX {
            self.servers.truncate(SERVERS_MAX);
            omissions.push(format!(
                "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
                self.servers.join(" ")
            ));
        }
        let count = self.searches.len();
        self.searches.truncate(SEARCHES_MAX);
        while self.searches.join(" ").len() > SEARCH_LENGTH_MAX {
            self.searches.pop();
        }
        if self.searches.len() < count {
            omissions.push(format!(
                "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
                self.searches.join(" ")
            ));
        }
        omissions
    }

    fn write(&self) -> String {
        let mut text = String::new();
        for server in &self.servers {
            // Writing to a String cannot fail.
            let _infallible = writeln!(text, "nameserver {server}");
        }
        if !self.searches.is_empty() {
            let _infallible = writeln!(text, "search {}", self.searches.join(" "));
        }
        if !self.options.is_empty() {
            let option = |(name, value): &(String, Option<String>)| match value {
                Some(value) if !value.is_empty() => format!("{name}:{value}"),
                _ => name.clone(),
            };
            let options: Vec<String> = self.options.iter().map(option).collect();
            let _infallible = writeln!(text, "options {}", options.join(" "));
        }
        text
    }
}

fn unique(texts: &[String]) -> Vec<String> {
    let mut unique_texts: Vec<String> = Vec::new();
    for text in texts {
        if !unique_texts.contains(text) {
            unique_texts.push(text.clone());
        }
    }
    unique_texts
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    use super::*;

    fn check(spec: Value, machine: &str, expected: &Expect) {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"namespace": "ns"}, "spec": spec})).unwrap();
        let cluster = ClusterDns { servers: vec!["10.96.0.10".parse().unwrap()], domain: "cluster.local".to_owned() };
        let (resolv_conf, omissions) = of_pod(&pod, pod.spec.as_ref().unwrap(), Some(&cluster), machine);
        expected.assert_eq(&(resolv_conf.write() + &omissions.join("\n")));
    }

    #[test]
    fn the_policy_of_a_pod_chooses_its_servers() {
        let machine = "nameserver 127.0.0.1\nnameserver 192.0.2.1\nsearch example.com. .\noptions edns0\n";
        let cluster = expect![[r#"
            nameserver 10.96.0.10
            search ns.svc.cluster.local svc.cluster.local cluster.local example.com
            options ndots:5
        "#]];
        check(json!({"containers": []}), machine, &cluster);
        let on_machine = json!({"containers": [], "hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"});
        check(on_machine, machine, &cluster);
        check(
            json!({"containers": [], "hostNetwork": true, "dnsPolicy": "ClusterFirst"}),
            machine,
            &expect![[r#"
                nameserver 127.0.0.1
                nameserver 192.0.2.1
                search example.com
                options edns0
            "#]],
        );
        // A pod cannot reach the machine's loopback.
        check(
            json!({"containers": [], "dnsPolicy": "Default"}),
            machine,
            &expect![[r#"
                nameserver 192.0.2.1
                nameserver 10.96.0.10
                search example.com
                options edns0
            "#]],
        );
        let own =
            json!({"nameservers": ["192.0.2.9"], "searches": ["a.b"], "options": [{"name": "ndots", "value": "2"}]});
        check(
            json!({"containers": [], "dnsPolicy": "None", "dnsConfig": own}),
            machine,
            &expect![[r#"
                nameserver 192.0.2.9
                search a.b
                options ndots:2
            "#]],
        );
    }

    #[test]
    fn what_exceeds_the_limits_is_left_out_and_reported() {
        let servers = ["192.0.2.1", "192.0.2.2", "192.0.2.1", "192.0.2.3", "192.0.2.4"];
        check(
            json!({"containers": [], "dnsPolicy": "None", "dnsConfig": {"nameservers": servers}}),
            "",
            &expect![[r#"
                nameserver 192.0.2.1
                nameserver 192.0.2.2
                nameserver 192.0.2.3
                Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: 192.0.2.1 192.0.2.2 192.0.2.3"#]],
        );
        let omitted = |searches: Vec<String>| {
            let mut resolv_conf = ResolvConf { searches, ..ResolvConf::default() };
            (resolv_conf.limit().len(), resolv_conf.searches.len())
        };
        let names = |count: usize, length: usize| (0..count).map(|nth| format!("{nth:0length$}")).collect();
        assert_eq!(omitted(names(32, 10)), (0, 32));
        assert_eq!(omitted(names(33, 10)), (1, 32));
        assert_eq!(omitted(names(11, 200)), (1, 10));
    }
}
