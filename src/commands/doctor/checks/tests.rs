//! Tests of the checks, with facts of imaginary machines.

use network::peers::PeerReport;
use network::sysctls;

use super::*;
use crate::commands::doctor::report;

/// Returns the facts of a machine that has everything.
fn machine() -> Facts {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    Facts {
        privileges: Privileges::Root,
        kernel: Some((6, 12)),
        user_namespaces: Some(60_000),
        overlay: Some(true),
        is_in_container: false,
        controllers: [words(&["cpu", "memory", "pids"]), Vec::new()],
        nft: Ok(()),
        missing_modules: Some(Vec::new()),
        seccomp: true,
        app_armor: true,
        selinux: None,
        directory: "/var/lib".into(),
        sync: Ok(Duration::from_micros(200)),
        free_disk: Some(1 << 40),
        disk_capacity: Some(2 << 40),
        since_1970: EARLIEST_TIME,
        listen: ([127, 0, 0, 1], 6443).into(),
        port: Ok(()),
        is_own_port: false,
        inotify_instances: Some(1024),
        open_files: Some(1 << 20),
        pids: Some(1 << 22),
        forwarding: vec![SysctlState { sysctl: sysctls::forwarding(false), value: 0, is_writable: true }],
        conntrack: sysctls::conntrack().map(|sysctl| SysctlState { sysctl, value: 1024, is_writable: true }).into(),
        has_running_node: false,
        firewall: Ok((Vec::new(), false)),
        peers: Ok(None),
        outdated_pods: Ok([].into()),
        available_memory: Some(1 << 34),
        wasm: Ok(()),
        leftovers: Ok(Vec::new()),
        backups: Ok(None),
    }
}

/// Returns the names of limited and of missing things.
fn problems(facts: &Facts) -> [Vec<&'static str>; 2] {
    let findings = all(facts);
    let named = |wanted: fn(&Outcome) -> bool| {
        findings.iter().filter(|finding| wanted(&finding.outcome)).map(|finding| finding.name).collect()
    };
    [named(|outcome| matches!(outcome, Outcome::Limited(_))), named(|outcome| matches!(outcome, Outcome::Missing(_)))]
}

#[track_caller]
fn check(change: impl FnOnce(&mut Facts), limited: &[&str], missing: &[&str]) {
    let mut facts = machine();
    change(&mut facts);
    assert_eq!(problems(&facts), [limited.to_vec(), missing.to_vec()]);
}

#[test]
fn each_missing_fact_limits_or_prevents_a_cluster() {
    check(|_| {}, &[], &[]);
    check(|facts| facts.kernel = Some((5, 11)), &[], &["kernel"]);
    check(|facts| facts.has_running_node = true, &["ip forwarding"], &[]);
    check(|facts| facts.forwarding[0].is_writable = false, &[], &["ip forwarding"]);
    check(|facts| facts.conntrack[0].is_writable = false, &["conntrack"], &[]);
    check(|facts| facts.leftovers = Ok(vec!["bcdfgh: 2 processes".to_owned()]), &["deleted clusters"], &[]);
    check(|facts| facts.kernel = Some((5, 15)), &["kernel"], &[]);
    check(|facts| facts.controllers.swap(0, 1), &["cgroups"], &[]);
    check(|facts| facts.controllers = [Vec::new(), Vec::new()], &[], &["cgroups"]);
    check(|facts| facts.overlay = Some(false), &[], &["overlayfs"]);
    check(|facts| facts.is_in_container = true, &["overlayfs"], &[]);
    check(|facts| facts.nft = Err("nft is not installed".to_owned()), &[], &["nftables"]);
    check(|facts| facts.missing_modules = Some(vec!["veth"]), &[], &["pod network"]);
    check(|facts| facts.user_namespaces = Some(0), &["user namespaces"], &[]);
    check(|facts| facts.app_armor = false, &["AppArmor"], &[]);
    check(|facts| facts.wasm = Err("no address space".to_owned()), &[], &["WebAssembly"]);
    check(|facts| facts.sync = Ok(Duration::from_millis(30)), &["disk writes"], &[]);
    check(|facts| facts.sync = Err("Permission denied".to_owned()), &[], &["disk writes"]);
    check(|facts| facts.free_disk = Some(8 << 30), &["disk room"], &[]);
    check(|facts| (facts.free_disk, facts.disk_capacity) = (Some(8 << 30), Some(20 << 30)), &[], &[]);
    check(|facts| (facts.free_disk, facts.disk_capacity) = (Some(3 << 30), Some(20 << 30)), &["disk room"], &[]);
    check(|facts| facts.free_disk = Some(1 << 20), &[], &["disk room"]);
    check(|facts| facts.available_memory = Some(1 << 28), &["memory"], &[]);
    check(|facts| facts.since_1970 = Duration::ZERO, &[], &["time"]);
    check(|facts| facts.port = Err("Address already in use".to_owned()), &[], &["port"]);
    let conflict = PeerReport { key_conflicts: vec!["b".to_owned()], ..PeerReport::default() };
    check(|facts| facts.peers = Ok(Some(conflict)), &["other nodes"], &[]);
    check(|facts| facts.outdated_pods = Ok(["shop/web".to_owned()].into()), &["Wasm pods"], &[]);
    check(|facts| facts.pids = Some(1000), &["processes"], &[]);
}

#[test]
fn unknown_facts_neither_pass_nor_fail() {
    let changes: [fn(&mut Facts); 9] = [
        |facts| facts.peers = Ok(Some(PeerReport { doubtful: ["b".to_owned()].into(), ..PeerReport::default() })),
        |facts| facts.kernel = None,
        |facts| facts.overlay = None,
        |facts| facts.missing_modules = None,
        |facts| facts.free_disk = None,
        |facts| facts.pids = None,
        |facts| facts.forwarding.clear(),
        |facts| facts.firewall = Err("no nft".to_owned()),
        |facts| facts.leftovers = Err("no access".to_owned()),
    ];
    for change in changes {
        let mut facts = machine();
        change(&mut facts);
        let table = report::table(&all(&facts));
        assert_eq!(table.matches("   unchecked   ").count(), 1, "{table}");
        assert!(table.ends_with("those marked as unchecked could not be made.\n"), "{table}");
    }
}

#[test]
fn a_port_in_use_does_not_condemn_the_machine() {
    let taken = Facts { port: Err("Address already in use".to_owned()), ..machine() };
    assert!(report::table(&all(&taken)).contains("A new cluster cannot use this port. No other check"));
    assert!(report::table(&all(&Facts { is_own_port: true, ..taken })).ends_with("All checks passed.\n"));
}

#[test]
fn without_root_only_the_needs_of_wasm_count() {
    let bare = |facts: &mut Facts| {
        facts.privileges = Privileges::None;
        facts.overlay = Some(false);
        facts.controllers = [Vec::new(), Vec::new()];
        facts.nft = Err("nft is not installed".to_owned());
        facts.app_armor = false;
    };
    check(bare, &["privileges"], &[]);
}

#[test]
fn a_firewall_that_drops_packets_of_pods_is_named_with_its_remedy() {
    let command = "firewall-cmd --permanent --zone=trusted --add-source=10.64.0.0/16";
    let blocked = ["connections between pods", "connections from pods to this machine"].map(|traffic| BlockedTraffic {
        firewall: "firewalld".to_owned(),
        traffic: traffic.to_owned(),
        commands: vec![command.to_owned()],
    });
    check(|facts| facts.firewall = Ok((blocked.to_vec(), true)), &["firewall"], &[]);
    let report =
        |has_cluster| report::table(&all(&Facts { firewall: Ok((blocked.to_vec(), has_cluster)), ..machine() }));
    assert!(report(true).contains(&format!("fix:    {command} && firewall-cmd --reload\n")), "{}", report(true));
    assert!(report(false).contains("after the first bireme up"), "{}", report(false));
}

#[test]
fn only_enforcing_selinux_is_a_limitation() {
    check(|facts| facts.selinux = Some(true), &["SELinux"], &[]);
    check(|facts| facts.selinux = Some(false), &[], &[]);
}

#[test]
fn the_table_shows_the_cost_and_remedy_of_a_problem() {
    let facts = Facts { overlay: Some(false), ..machine() };
    let findings: Vec<Finding> =
        all(&facts).into_iter().filter(|finding| ["kernel", "overlayfs"].contains(&finding.name)).collect();
    expect_test::expect![[r#"
        CHECK       STATE     FOUND
        kernel      ok        Linux 6.12
        overlayfs   missing   not supported by this kernel
                              impact: Linux containers cannot start because image layers cannot be mounted
                              fix:    modprobe overlay

        A cluster cannot run on this machine until the checks marked as missing are fixed.
    "#]]
    .assert_eq(&report::table(&findings));
}
