//! A copy of the input rules of ufw and firewalld that runs before address translation. Pure.
//!
//! A connection to a node port or a published port is translated and forwarded, so it never meets the rules by which an
//! administrator opens and closes the machine's ports. The copy marks what those rules would drop as [`CLOSED`]. Such a packet
//! is not translated, and the firewall itself then drops, rejects or logs it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::PodTraffic;
use super::ruleset::{Hook, Manager, Statement, Table, Verdict};
use crate::family::Family;
use crate::node_routes::tunnel_name;
use crate::rules::CLOSED;

/// The chain that receives the first packets of connections from other machines.
const ENTRY: &str = "check";

/// Returns the name of the table.
pub(crate) fn table_name(name: &str) -> String {
    format!("{name}-firewall")
}

/// Writes the transaction that replaces the table; `None` if neither firewall is active.
pub(super) fn render(tables: &[Table], pods: &PodTraffic) -> Option<String> {
    let firewalls = tables.iter().filter(|table| matches!(table.manager(), Manager::Ufw | Manager::Firewalld));
    let firewalls: Vec<&Table> = firewalls.collect();
    if firewalls.is_empty() {
        return None;
    }

    let mut mirror = Mirror::new(pods);
    for (number, firewall) in firewalls.into_iter().enumerate() {
        mirror.copy(&format!("firewall{number}"), firewall);
    }
    Some(mirror.finish())
}

/// Writes the transaction for a firewall whose rules cannot be copied: all ports count as closed.
pub(super) fn render_closed(pods: &PodTraffic) -> String {
    let mut mirror = Mirror::new(pods);
    mirror.add_hooks("unknown", "inet");
    mirror.rule(&format!("unknown_{ENTRY}"), close().into());
    mirror.finish()
}

/// The commands for the table. Rules come last, because they refer to chains and sets.
struct Mirror<'a> {
    pods: &'a PodTraffic,
    table: String,
    declarations: Vec<Value>,
    rules: Vec<Value>,
}

impl<'a> Mirror<'a> {
    fn new(pods: &'a PodTraffic) -> Self {
        let table = table_name(&pods.interfaces);
        let replace = ["add", "delete", "add"].map(|verb| json!({verb: {"table": {"family": "inet", "name": table}}}));
        let mut mirror = Self { pods, table, declarations: replace.into(), rules: Vec::new() };
        mirror.check_tunnel();
        mirror
    }

    fn finish(self) -> String {
        json!({"nftables": ([self.declarations, self.rules].concat())}).to_string()
    }

    fn chain(&mut self, name: &str, priority: Option<i32>) {
        let mut chain = json!({"family": "inet", "table": self.table, "name": name});
        if let Some(priority) = priority {
            (chain["type"], chain["hook"], chain["prio"]) = ("filter".into(), "prerouting".into(), priority.into());
        }
        self.declarations.push(json!({"add": {"chain": chain}}));
    }

    fn rule(&mut self, chain: &str, statements: Vec<Value>) {
        let rule = json!({"family": "inet", "table": self.table, "chain": chain, "expr": Value::Array(statements)});
        self.rules.push(json!({"add": {"rule": rule}}));
    }

    /// The firewall trusts the node's interfaces, but anybody who reaches the port of the VXLAN tunnel can send through it. With
    /// the source address of a pod, they get no reply.
    fn check_tunnel(&mut self) {
        const CHAIN: &str = "tunnel";
        self.chain(CHAIN, Some(-310));
        self.rule(CHAIN, vec![meta("iifname", "!=", &tunnel_name(&self.pods.interfaces)), json!({"accept": null})]);
        for range in &self.pods.ranges {
            let source = json!({"payload": {"protocol": Family::of(range.address).keyword(), "field": "saddr"}});
            let prefix = json!({"prefix": {"addr": range.first(), "len": range.prefix_length}});
            self.rule(CHAIN, vec![condition(&source, "==", &prefix), json!({"accept": null})]);
        }
        self.rule(CHAIN, vec![json!({"drop": null})]);
    }

    /// Adds the base chains that lead to the entry of one firewall. Connections that wait for a pod are queued before the kernel
    /// tracks them, so TCP is also checked that early.
    fn add_hooks(&mut self, prefix: &str, family: &str) {
        let entry = format!("{prefix}_{ENTRY}");
        self.chain(&entry, None);

        let syn_and_ack = json!({"&": [{"payload": {"protocol": "tcp", "field": "flags"}}, 0x12]});
        let is_syn = condition(&syn_and_ack, "==", &json!(0x02));
        let is_new = condition(&json!({"ct": {"key": "state"}}), "in", &json!("new"));
        for (name, priority, is_first) in [("syn", -310, is_syn), ("new", -110, is_new)] {
            let mut statements = vec![is_first, meta("iifname", "!=", "lo")];
            statements.extend(self.pods.interface_patterns('*').map(|own| meta("iifname", "!=", &own)));
            match family {
                "ip" => statements.insert(0, meta("nfproto", "==", "ipv4")),
                "ip6" => statements.insert(0, meta("nfproto", "==", "ipv6")),
                _ => {}
            }
            statements.push(json!({"goto": {"target": entry}}));

            let chain = format!("{prefix}_{name}");
            self.chain(&chain, Some(priority));
            self.rule(&chain, statements);
        }
    }

    /// Copies the chains that packets to the machine can reach, and the sets.
    fn copy(&mut self, prefix: &str, firewall: &Table) {
        for (name, set) in &firewall.sets {
            let mut set = set.clone();
            (set["family"], set["table"], set["name"]) =
                ("inet".into(), self.table.clone().into(), format!("{prefix}_{name}").into());
            set.as_object_mut().and_then(|fields| fields.remove("handle"));
            self.declarations.push(json!({"add": {"set": set}}));
        }

        let Some(input) = firewall.base_chains.iter().find(|chain| chain.hook == Hook::Input) else { return };
        let entry = format!("{prefix}_{ENTRY}");
        self.add_hooks(prefix, &firewall.family);
        self.rule(&entry, vec![json!({"jump": {"target": format!("{prefix}_{}", input.name)}})]);
        if input.drops_by_default {
            self.rule(&entry, close().into());
        }

        let (mut pending, mut copied) = (vec![input.name.as_str()], BTreeSet::new());
        while let Some(chain) = pending.pop() {
            if copied.insert(chain) {
                let copy = format!("{prefix}_{chain}");
                self.chain(&copy, None);
                for statements in
                    firewall.rules_of(chain).iter().filter_map(|rule| copy_rule(rule, prefix, &mut pending))
                {
                    self.rule(&copy, statements);
                }
            }
        }
    }
}

/// Translates a rule; `None` if it decides nothing about a new connection. The chain that it leads to is added to `targets`.
fn copy_rule<'a>(rule: &'a Value, prefix: &str, targets: &mut Vec<&'a str>) -> Option<Vec<Value>> {
    let mut statements = Vec::new();
    for statement in Statement::of_rule(rule, false) {
        let end = match statement {
            Statement::Pass => continue,
            Statement::Stop => return None,
            Statement::Condition(original) => {
                let set = original["right"].as_str().and_then(|name| name.strip_prefix('@'));
                let right = set.map_or_else(|| original["right"].clone(), |name| format!("@{prefix}_{name}").into());
                statements.push(json!({"match": {"op": original["op"], "left": original["left"], "right": right}}));
                continue;
            }
            Statement::Verdict(Verdict::Accept) => vec![json!({"accept": null})],
            Statement::Verdict(Verdict::Drop) => close().into(),
            Statement::Verdict(Verdict::Return) => vec![json!({"return": null})],
            Statement::Jump(target) | Statement::Goto(target) => {
                targets.push(target);
                let verb = if matches!(statement, Statement::Jump(_)) { "jump" } else { "goto" };
                vec![json!({verb: {"target": format!("{prefix}_{target}")}})]
            }
        };
        return Some([statements, end].concat());
    }
    None
}

/// The statements that take the place of a drop.
fn close() -> [Value; 2] {
    let mark = json!({"meta": {"key": "mark"}});
    [json!({"mangle": {"key": mark, "value": {"|": [mark, CLOSED]}}}), json!({"accept": null})]
}

fn condition(left: &Value, operator: &str, right: &Value) -> Value {
    json!({"match": {"op": operator, "left": left, "right": right}})
}

fn meta(key: &str, operator: &str, value: &str) -> Value {
    condition(&json!({"meta": {"key": key}}), operator, &json!(value))
}
