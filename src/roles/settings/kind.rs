//! Translates the configuration file of kind, the Kubernetes project's tool for test clusters. Pure.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::Context;
use api::json::{items, text};
use serde_json::{Value, json};

/// Beginning of the `apiVersion` of such a file.
pub(super) const GROUP: &str = "kind.x-k8s.io/";
const VERSION: &str = "v1alpha4";
/// Maximum number of nodes, as for `--nodes`.
const NODES_MAX: u8 = 64;

/// The ranges that kind chooses for pods and for Services, by IP family.
const DEFAULT_RANGES: [(&str, &str, [&str; 2]); 2] = [
    ("podSubnet", "podCIDRs", ["10.244.0.0/16", "fd00:10:244::/56"]),
    ("serviceSubnet", "serviceCIDRs", ["10.96.0.0/16", "fd00:10:96::/112"]),
];

/// Returns the equivalent configuration and the number of nodes, or names all settings that have no equivalent.
pub(super) fn translate(cluster: &Value) -> anyhow::Result<(Value, u8)> {
    anyhow::ensure!(
        cluster["apiVersion"] == format!("{GROUP}{VERSION}") && cluster["kind"] == "Cluster",
        "expected apiVersion {GROUP}{VERSION} and kind Cluster"
    );
    let refused: String = unsupported(cluster).iter().map(|(path, why)| format!("\n  {path}: {why}")).collect();
    anyhow::ensure!(refused.is_empty(), "these settings have no equivalent:{refused}");

    let mut config = json!({"apiVersion": super::API_VERSION, "kind": super::KIND});
    let networking = &cluster["networking"];
    if is_set(&networking["apiServerAddress"]) || is_set(&networking["apiServerPort"]) {
        let address =
            networking["apiServerAddress"].as_str().map_or(Ok(Ipv4Addr::LOCALHOST.into()), str::parse::<IpAddr>);
        // kind lets the system choose for -1.
        let port = networking["apiServerPort"].as_i64().unwrap_or_default().max(0).try_into();
        let listen = SocketAddr::new(address.context("apiServerAddress")?, port.context("apiServerPort")?);
        config["listen"] = listen.to_string().into();
    }

    let families = if networking["ipFamily"] == "dual" { 2 } else { 1 };
    if families == 2 || DEFAULT_RANGES.iter().any(|(name, ..)| is_set(&networking[name])) {
        for (name, key, defaults) in DEFAULT_RANGES {
            let ranges = networking[name].as_str().filter(|ranges| !ranges.is_empty());
            let ranges =
                ranges.map_or_else(|| defaults[..families].to_vec(), |it| it.split(',').map(str::trim).collect());
            config["network"][key] = ranges.into();
        }
    }

    let nodes = u8::try_from(items(cluster, "/nodes").len().max(1)).ok().filter(|nodes| *nodes <= NODES_MAX);
    Ok((config, nodes.with_context(|| format!("the maximum number of nodes is {NODES_MAX}"))?))
}

fn is_set(value: &Value) -> bool {
    !api::json::is_empty(value) && *value != false
}

fn fields(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = object.as_object().into_iter().flatten();
    all.map(|(name, value)| (name.as_str(), value)).filter(|(_, value)| is_set(value))
}

/// Returns the paths of the settings that cannot be honored, each with what to do instead.
fn unsupported(cluster: &Value) -> Vec<(String, &'static str)> {
    let own =
        fields(cluster).filter(|(name, _)| !matches!(*name, "apiVersion" | "kind" | "name" | "nodes" | "networking"));
    let mut found: Vec<_> = own.map(|(name, _)| (name.to_owned(), advice(name))).collect();

    for (name, value) in fields(&cluster["networking"]) {
        let is_supported = match name {
            "apiServerAddress" | "apiServerPort" | "podSubnet" | "serviceSubnet" => true,
            "ipFamily" => *value == "ipv4" || *value == "dual",
            // The modes differ only in how they implement Services.
            "kubeProxyMode" => *value != "none",
            _ => false,
        };
        found.extend((!is_supported).then(|| (format!("networking.{name}"), advice(name))));
    }

    for (index, node) in items(cluster, "/nodes").iter().enumerate() {
        let refused = fields(node).filter(|(name, value)| !is_supported_on_node(name, value, index == 0));
        found.extend(refused.map(|(name, _)| (format!("nodes[{index}].{name}"), advice(name))));
    }
    found
}

fn is_supported_on_node(name: &str, value: &Value, is_first: bool) -> bool {
    let all = |check: fn(&Value) -> bool| value.as_array().is_some_and(|entries| entries.iter().all(check));
    match name {
        "role" => *value == if is_first { "control-plane" } else { "worker" },
        // The first node has the machine's network, and all have its files.
        "extraPortMappings" => {
            is_first
                && all(|it| {
                    it["hostPort"] == it["containerPort"] && matches!(text(it, "/listenAddress"), "" | "0.0.0.0")
                })
        }
        "extraMounts" => all(|it| it["hostPath"] == it["containerPath"] && it["readOnly"] != true),
        _ => false,
    }
}

fn advice(name: &str) -> &'static str {
    match name {
        "role" => "the first node is the only control-plane node, and the others are workers",
        "image" => "Bireme serves one version of Kubernetes; remove it",
        "labels" => "use `kubectl label node`",
        "extraPortMappings" => {
            "the first node's ports are the machine's, so they keep their numbers and open on all addresses"
        }
        "extraMounts" => "nodes see the machine's files under their own paths, and can write to them",
        "ipFamily" => "use ipv4 or dual",
        "disableDefaultCNI" | "kubeProxyMode" => "the built-in network cannot be replaced",
        "featureGates" | "runtimeConfig" => "the features and API versions are fixed",
        "containerdConfigPatches" | "containerdConfigPatchesJSON6902" => {
            "use `registries` in Bireme's own configuration"
        }
        "kubeadmConfigPatches" | "kubeadmConfigPatchesJSON6902" => {
            "there is no kubeadm; use Bireme's own configuration"
        }
        _ => "Bireme has no such setting",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(fields: Value) -> anyhow::Result<(Value, u8)> {
        let mut cluster = fields;
        (cluster["apiVersion"], cluster["kind"]) = ("kind.x-k8s.io/v1alpha4".into(), "Cluster".into());
        translate(&cluster)
    }

    #[test]
    fn nodes_addresses_and_ranges_are_translated() {
        let first = json!({"role": "control-plane", "extraPortMappings": [{"containerPort": 80, "hostPort": 80}]});
        let networking = json!({"apiServerPort": 7443, "podSubnet": "10.1.0.0/16", "disableDefaultCNI": false});
        let (config, nodes) = check(json!({"nodes": [first, {"role": "worker"}], "networking": networking})).unwrap();

        assert_eq!((nodes, &config["listen"]), (2, &json!("127.0.0.1:7443")));
        assert_eq!(config["network"], json!({"podCIDRs": ["10.1.0.0/16"], "serviceCIDRs": ["10.96.0.0/16"]}));
        assert_eq!(check(json!({"name": "test"})).unwrap().1, 1);
    }

    #[test]
    fn all_other_settings_are_refused_by_name() {
        let mapping = json!({"containerPort": 80, "hostPort": 80, "listenAddress": "127.0.0.1"});
        let nodes = json!([{"image": "kindest/node", "extraPortMappings": [mapping]}, {"role": "control-plane"}]);
        let error = check(json!({"featureGates": {"A": true}, "networking": {"ipFamily": "ipv6"}, "nodes": nodes}));

        let error = error.unwrap_err().to_string();
        for path in
            ["featureGates", "networking.ipFamily", "nodes[0].image", "nodes[0].extraPortMappings", "nodes[1].role"]
        {
            assert!(error.contains(&format!("\n  {path}: ")), "{error}");
        }
    }
}
