//! Connections of a pod on the node `worker`, while things change and fail.

use std::net::IpAddr;

use serde_json::json;

use super::names::expect_address;
use super::sockets::{Connection, REFUSED, expect};
use super::{DualStack, Pod, targets, tcp};
use crate::support::wait::{self, LIMIT};

/// Number of Services that change while the agent is killed.
const CHANGING: usize = 12;

/// Connections of TCP that must stay open, each with the name of its server.
#[derive(Default)]
pub(super) struct OpenConnections(Vec<(Connection, &'static str)>);

impl OpenConnections {
    /// Adds one of each family to a Service, once that leads to the server.
    #[track_caller]
    fn add(&mut self, client: &Pod, service: [IpAddr; 2], server: &'static str) {
        expect(&client.netns, &targets(service, 80), &[server]);
        self.0.extend(tcp(service, 80).map(|target| (Connection::open(&client.netns, target), server)));
    }

    #[track_caller]
    fn check(&mut self) {
        for (connection, server) in &mut self.0 {
            let response = connection.ask();
            assert!(
                response.as_ref().is_ok_and(|(name, _)| name == server),
                "{connection:?} to {server}: {response:?}"
            );
        }
    }
}

fn select(cluster: &DualStack, service: &str, app: &str) {
    cluster.patch(&format!("service/{service}"), &json!({"spec": {"selector": {"app": app}}}));
}

/// Connections of TCP stay with an endpoint that leaves its Service, and clients of UDP get another one.
pub(super) fn endpoints_change(cluster: &DualStack, client: &Pod) -> OpenConnections {
    let mut open = OpenConnections::default();
    let service = cluster.service("moving", "selector: {app: near}");
    open.add(client, service, "near");
    let mut flows: Vec<_> =
        targets(service, 80).into_iter().map(|target| Connection::open(&client.netns, target)).collect();
    flows.retain(|connection| matches!(connection, Connection::Udp(_)));
    for flow in &mut flows {
        assert_eq!(flow.ask().unwrap().0, "near");
    }
    select(cluster, "moving", "far");
    open.add(client, service, "far");
    for flow in &mut flows {
        let moved = wait::poll(LIMIT, || flow.ask().is_ok_and(|(name, _)| name == "far").then_some(()));
        assert!(moved.is_some(), "{flow:?} stays with an endpoint that is gone");
    }
    open.check();
    select(cluster, "moving", "nobody");
    expect(&client.netns, &tcp(service, 80), &[REFUSED]);
    open.check();
    open
}

/// The agent dies amid changes of Services, misses others, and makes up for all of them.
pub(super) fn the_agent_is_killed(cluster: &mut DualStack, client: &Pod, open: &mut OpenConnections) {
    let steady = cluster.service("steady", "selector: {app: far}");
    let names: Vec<String> = (0..CHANGING).map(|nth| format!("changing-{nth}")).collect();
    let services: Vec<_> = names.iter().map(|name| cluster.service(name, "selector: {app: near}")).collect();
    open.add(client, steady, "far");
    open.add(client, services[CHANGING - 1], "near");
    for (nth, name) in names.iter().enumerate() {
        select(cluster, name, "far");
        if nth == CHANGING / 2 {
            cluster.worker.crash();
        }
    }
    cluster.kubectl.ok(&["delete", "service", &names[0]]);
    let added = cluster.service("added", "selector: {app: near}");
    open.check();
    expect(&client.netns, &targets(steady, 80), &["far"]);
    expect(&client.netns, &targets(services[CHANGING - 1], 80), &["near"]);

    cluster.worker.start(&[]);
    open.add(client, added, "near");
    for service in &services[1..] {
        expect(&client.netns, &tcp(*service, 80), &["far"]);
    }
    // The address of the deleted Service is free, so the new one may have got it.
    let deleted = tcp(services[0], 80).into_iter().filter(|target| !added.contains(&target.1.ip()));
    expect(&client.netns, &deleted.collect::<Vec<_>>(), &[REFUSED]);
    open.check();
}

/// A node that is cut off serves what it knows, and catches up afterwards.
pub(super) fn the_control_plane_is_cut_off(cluster: &DualStack, client: &Pod, open: &mut OpenConnections) {
    let service = cluster.service("parted", "selector: {app: far}");
    open.add(client, service, "far");
    let machine = cluster.testbed.netns(1);
    machine.run("nft add chain inet chaos partition { type filter hook input priority 0 ; }");
    machine.run("nft add rule inet chaos partition tcp sport 6443 drop");
    select(cluster, "parted", "near");
    expect(&cluster.testbed.netns(0), &targets(service, 80), &["near"]);
    open.add(client, service, "far");
    for address in service {
        expect_address(client, "parted.default.svc.cluster.local", address);
    }
    open.check();
    machine.run("nft flush chain inet chaos partition");
    open.add(client, service, "near");
    open.check();
}

/// The pod `near` ignores SIGTERM. It keeps its connections, and gets new ones only where no other pod is ready.
pub(super) fn a_pod_terminates(cluster: &DualStack, client: &Pod, open: &mut OpenConnections) {
    let both = targets(cluster.service("both", "selector: {tier: web}"), 80);
    expect(&client.netns, &both, &["near", "far"]);
    cluster.kubectl.ok(&["delete", "pod", "near", "--wait=false"]);
    expect(&client.netns, &both, &["far"]);
    open.check();
    // It has never had an endpoint that was ready.
    let alone = cluster.service("alone", "selector: {app: near}");
    open.add(client, alone, "near");
    open.check();
}
