//! PVCs and default stores that the previous release has written. Outside the suite `upgrade`, this build writes them.

mod extended {
    use std::collections::BTreeSet;
    use std::fs;

    use crate::support::control_plane::Member;
    use crate::support::ledger::{Backend, Ledger};
    use crate::support::testbed::Testbed;
    use crate::support::wait::until_ok;
    use crate::support::{BIREME, first_release};

    const NODE: &str = "node0";
    const RECORDS: u64 = 20;

    /// Creates an application for each backend.
    fn create(member: &Member, namespace: &str, port: u16) -> [Ledger; 2] {
        [(Backend::Pvc, port), (Backend::DefaultStore, port + 1)].map(|(backend, host_port)| {
            let ledger = Ledger { backend, namespace: namespace.into(), host_port };
            ledger.create(member, NODE, NODE);
            ledger
        })
    }

    /// Writes the records, and to a default store also a value and a blob. Returns that value.
    fn write_data(ledger: &Ledger, address: &str) -> Option<String> {
        (0..RECORDS).for_each(|record| until_ok(|| ledger.write(address, record)));

        (ledger.backend == Backend::DefaultStore).then(|| {
            until_ok(|| ledger.get(address, "/blob/create/files"));
            until_ok(|| ledger.get(address, "/blob/put/files/report"));
            until_ok(|| ledger.get(address, &format!("/kv/increment/default/balance/{}", ledger.host_port)))
        })
    }

    #[track_caller]
    fn assert_data(ledger: &Ledger, address: &str, value: Option<&str>) {
        assert_eq!(until_ok(|| ledger.read(address)), (0..RECORDS).collect::<BTreeSet<_>>(), "{ledger:?}");

        if let Some(value) = value {
            assert_eq!(until_ok(|| ledger.get(address, "/kv/get/default/balance")), value);
            assert_eq!(until_ok(|| ledger.get(address, "/blob/list/files")), "report\n");
        }
    }

    /// Starts a stopped application without its volume, and checks that the loss is reported.
    fn lose_volume(ledger: &Ledger, member: &Member, address: &str) {
        let directory = ledger.directory(member);
        fs::rename(&directory, directory.with_extension("away")).unwrap();
        ledger.start(member);

        ledger.wait_for_loss_event(member, 0);
        assert!(ledger.read(address).is_err() && !directory.exists(), "{ledger:?} has an empty volume");
    }

    #[test]
    fn data_survives_an_upgrade_and_its_later_loss_is_detected() {
        let mut testbed = Testbed::start(1, |mut member, _| {
            member.release = first_release();
            member.with_node(NODE)
        });
        testbed.import_busybox();
        let address = testbed.address(0);
        let member = &mut testbed.control_plane.members[0];
        let ledgers = [create(member, "running", 8000), create(member, "idle", 8002)];
        let [running, idle] = ledgers.map(|pair| pair.map(|ledger| (write_data(&ledger, &address), ledger)));
        idle.iter().for_each(|(_, ledger)| ledger.stop(member));

        member.stop();
        member.release = BIREME.into();
        member.start(&[]);

        // Pods of the previous release keep their data, and new pods find it.
        running.iter().for_each(|(value, ledger)| assert_data(ledger, &address, value.as_deref()));
        for namespace in ["running", "idle"] {
            member.kubectl().ok(&["delete", "pods", "-n", namespace, "-l", "app=guest"]);
        }
        for (value, ledger) in &running {
            ledger.stop(member);
            ledger.start(member);
            assert_data(ledger, &address, value.as_deref());
        }

        // No pod has mounted these volumes since the upgrade.
        for (value, ledger) in &idle {
            lose_volume(ledger, member, &address);
            let directory = ledger.directory(member);
            fs::rename(directory.with_extension("away"), &directory).unwrap();
            assert_data(ledger, &address, value.as_deref());
        }

        for (_, ledger) in &running {
            ledger.stop(member);
            lose_volume(ledger, member, &address);
            ledger.accept_loss(member);
            until_ok(|| ledger.write(&address, RECORDS));
            assert_eq!(until_ok(|| ledger.read(&address)), BTreeSet::from([RECORDS]));
        }
    }
}
