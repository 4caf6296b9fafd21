//! Exceptions for the node's own pods in the firewalls that it knows. They open nothing to other machines.
//!
//! In iptables they follow the administrator's own rules, so they override only the default policy. Firewalld owns its table,
//! so there the node's interfaces join the zone `trusted`, until firewalld stops, and [`super::mirror`] takes back what that
//! opens on the machine itself.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::ruleset::{Manager, Statement, Table, text};
use super::{PROBE_PORT, PodTraffic, iptables};
use crate::allocation::fnv;
use crate::contract::{PortAddress, Protocol};
use crate::error::NetworkError;
use crate::program;

/// Seconds to wait for other programs that change iptables.
const LOCK_SECONDS: &str = "10";
/// The command line of firewalld.
const FIREWALL_CMD: &str = "firewall-cmd";

/// Rules for a built-in chain of iptables.
struct Exceptions {
    chain: &'static str,
    /// They follow the rule that leads to this chain.
    after: String,
    conditions: Vec<String>,
}

/// Brings the exceptions up to date with the tables, and returns whether that changed anything.
pub(super) async fn update(tables: &[Table], pods: &PodTraffic, run: &Path) -> Result<bool, NetworkError> {
    let mut has_changed = false;
    for table in tables {
        if let Some(program) = &table.iptables
            && let Some(changes) = iptables_changes(table, &pods.interfaces, &wanted(table, pods))
        {
            set_record(run, program, true)?;
            restore(program, &changes).await?;
            has_changed = true;
        } else if table.manager() == Manager::Firewalld {
            has_changed |= update_trusted_zone(table, pods, run).await?;
        }
    }
    Ok(has_changed)
}

/// Adds the node's interfaces to the zone `trusted`, and removes the bridges that are gone.
async fn update_trusted_zone(table: &Table, pods: &PodTraffic, run: &Path) -> Result<bool, NetworkError> {
    let mut has_changed = false;
    let noted = std::fs::read_to_string(record_file(run)).unwrap_or_default();
    for bridge in trusted_bridges(&noted).filter(|bridge| !pods.bridges.contains(*bridge)) {
        distrust(bridge).await;
        set_record(run, &format!("{FIREWALL_CMD} {bridge}"), false)?;
        has_changed = true;
    }

    for pattern in pods.interface_patterns('+').filter(|pattern| !is_in_a_zone(table, pattern)) {
        let line =
            if pods.bridges.contains(&pattern) { format!("{FIREWALL_CMD} {pattern}") } else { FIREWALL_CMD.to_owned() };
        set_record(run, &line, true)?;
        let added = change_trusted_zone("--add-interface", &pattern).await;
        added.map_err(NetworkError::io(format!("add the interfaces {pattern} to the zone `trusted` of firewalld")))?;
        has_changed = true;
    }
    Ok(has_changed)
}

/// Returns the bridges that the record file names.
fn trusted_bridges(noted: &str) -> impl Iterator<Item = &str> {
    noted.lines().filter_map(|line| line.strip_prefix(FIREWALL_CMD)?.strip_prefix(' '))
}

async fn distrust(pattern: &str) {
    if let Err(error) = change_trusted_zone("--remove-interface", pattern).await {
        tracing::debug!(%error, pattern, "cannot remove interfaces from firewalld, which may have stopped");
    }
}

/// Removes the exceptions that are left.
pub(crate) async fn remove_exceptions(run: &Path, interfaces: &str) -> Result<(), NetworkError> {
    let file = record_file(run);
    let programs = match std::fs::read_to_string(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        programs => programs.map_err(NetworkError::io(format!("read {}", file.display())))?,
    };

    if programs.lines().any(|program| program == FIREWALL_CMD) {
        distrust(&format!("{interfaces}+")).await;
    }
    for bridge in trusted_bridges(&programs) {
        distrust(bridge).await;
    }
    for table in iptables::list().map_err(NetworkError::io("list the rules of iptables"))?.iter().map(Table::parse) {
        if let Some((program, changes)) = table.iptables.as_ref().zip(iptables_changes(&table, interfaces, &[])) {
            restore(program, &changes).await?;
        }
    }
    std::fs::remove_file(&file).map_err(NetworkError::io(format!("remove {}", file.display())))
}

fn wanted(table: &Table, pods: &PodTraffic) -> Vec<Exceptions> {
    let [from_pods, to_pods] = ["-i", "-o"]
        .map(|option| pods.interface_patterns('+').map(|pattern| format!("{option} {pattern}")).collect::<Vec<_>>());
    // A connection to a node port has passed the mirror if it is translated. Its pod can be on another node.
    let translated = |condition: &str| format!("{condition} -m conntrack --ctstate DNAT");
    let ranges = || pods.ranges.iter().filter(|range| table.applies_to(range.address));
    let to_any_pod = ranges().map(|range| translated(&format!("-d {range}")));

    match table.manager() {
        Manager::Ufw => {
            let prefix = if table.family == "ip6" { "ufw6" } else { "ufw" };
            let to_local_pods = to_pods.iter().map(|condition| translated(condition));
            let forwarded = from_pods.iter().cloned().chain(to_local_pods).chain(to_any_pod).collect();
            let chains =
                [("INPUT", to_own_ports(table, pods, &from_pods)), ("FORWARD", forwarded), ("OUTPUT", to_pods)];
            let after = |chain: &str| format!("{prefix}-after-{}", chain.to_lowercase());
            chains.map(|(chain, conditions)| Exceptions { chain, after: after(chain), conditions }).into()
        }
        // Docker drops what it does not know, including replies. That is no decision of the administrator.
        Manager::Docker => {
            let replies = ranges().map(|range| translated(&format!("-s {range}")));
            let conditions = from_pods.into_iter().chain(to_pods).chain(to_any_pod).chain(replies).collect();
            vec![Exceptions { chain: "FORWARD", after: "DOCKER-USER".to_owned(), conditions }]
        }
        Manager::Firewalld | Manager::Other => Vec::new(),
    }
}

/// Returns the conditions for connections of pods to the cluster's own ports on this machine.
fn to_own_ports(table: &Table, pods: &PodTraffic, from_pods: &[String]) -> Vec<String> {
    let to_port = |&PortAddress { address, protocol, port }: &PortAddress| {
        let host = if address.is_unspecified() { String::new() } else { format!("-d {address} ") };
        // Ports of SCTP need a module that may be missing, and one refused rule would fail them all.
        let is_possible = protocol != Protocol::Sctp && (address.is_unspecified() || table.applies_to(address));
        is_possible.then(|| format!("{host}-p {} --dport {port}", protocol.name()))
    };
    let targets = pods.ports.iter().filter_map(to_port).chain(["-m conntrack --ctstate DNAT".to_owned()]);
    let local = targets.flat_map(|target| from_pods.iter().map(move |source| format!("{source} {target}")));

    let ranges = pods.ranges.iter().filter(|range| table.applies_to(range.address));
    local.chain(ranges.map(|range| format!("-s {range} -d {range} -p tcp --dport {PROBE_PORT}"))).collect()
}

/// Writes the input of `iptables-restore` that replaces the node's rules by the wanted ones; `None` if they are in place.
fn iptables_changes(table: &Table, name: &str, wanted: &[Exceptions]) -> Option<String> {
    // iptables prints rules in a form of its own, so they are recognized by a comment that changes with them.
    let conditions: Vec<&str> = wanted.iter().flat_map(|it| &it.conditions).map(String::as_str).collect();
    let comment = format!("bireme-{name}-{:016x}", fnv(conditions.concat().as_bytes()));
    let is_own = |rule: &&Value| text(rule, "text").contains(&format!("bireme-{name}-"));
    let present: Vec<&str> = table.rules.values().flatten().filter(is_own).map(|rule| text(rule, "text")).collect();
    if present.len() == conditions.len() && present.iter().all(|line| line.contains(&comment)) {
        return None;
    }

    let mut lines: Vec<String> = present.iter().map(|line| line.replacen("-A", "-D", 1)).collect();
    for Exceptions { chain, after, conditions } in wanted {
        let rules = table.rules_of(chain);
        let end = table.position_of_jump(chain, after).map_or(rules.len(), |position| position + 1);
        let number = rules[..end].iter().filter(|rule| !is_own(rule)).count() + 1;
        lines.extend(
            conditions.iter().map(|it| format!("-I {chain} {number} {it} -m comment --comment {comment} -j ACCEPT")),
        );
    }
    Some(format!("*filter\n{}\nCOMMIT\n", lines.join("\n")))
}

async fn restore(iptables: &str, changes: &str) -> Result<(), NetworkError> {
    let program = format!("{iptables}-restore");
    let changed = program::run(&program, &["--noflush", "-w", LOCK_SECONDS], changes).await;
    changed.map_err(NetworkError::io(format!("change the exceptions for pods with {program}")))
}

/// Whether interfaces are in a zone. One that the administrator has chosen stays.
fn is_in_a_zone(table: &Table, pattern: &str) -> bool {
    let pattern = pattern.replace('+', "*");
    let mut statements = table.rules.values().flatten().flat_map(|rule| Statement::of_rule(rule, false));
    statements.any(|statement| matches!(statement, Statement::Condition(condition) if condition["right"] == pattern))
}

async fn change_trusted_zone(option: &str, pattern: &str) -> io::Result<()> {
    Ok(program::run(FIREWALL_CMD, &["--zone=trusted", &format!("{option}={pattern}")], "").await?)
}

/// Notes a program or a bridge before it gets exceptions, so that they are removed even after a crash.
fn set_record(run: &Path, line: &str, is_present: bool) -> Result<(), NetworkError> {
    let file = record_file(run);
    let noted = std::fs::read_to_string(&file).unwrap_or_default();
    let programs: Vec<&str> = noted.lines().filter(|other| *other != line).chain(is_present.then_some(line)).collect();
    let written = std::fs::create_dir_all(run).and_then(|()| std::fs::write(&file, programs.join("\n")));
    written.map_err(NetworkError::io(format!("write {}", file.display())))
}

/// The file that names those programs.
fn record_file(run: &Path) -> PathBuf {
    run.join("docker-user")
}
