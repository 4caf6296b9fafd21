//! Members with new addresses, and clusters that have lost their majority.

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use api::meta::Revision;
use futures::future::join_all;
use seam::sim::Simulation;

use super::member::Machine;
use super::membership::{leader, settled, simulate};
use super::wait_until;
use crate::backup::{self, Backup};
use crate::members::fetch_cluster_constants;
use crate::peers::message::Request;
use crate::peers::{Peer, Peers};
use crate::recovery::{LogReplay, StoppedStore};
use crate::store::StoreConfig;
use crate::testing::{PlainTransport, keys, text, write};

fn objects(backup: Backup) -> u64 {
    let file = backup.map(|part| part.unwrap()).collect::<Vec<_>>().concat();
    backup::inspect(Cursor::new(file)).unwrap().objects
}

/// Waits until the members of the cluster have exactly the addresses of these machines.
async fn check_addresses(world: &Simulation, machines: &[Machine]) {
    for machine in machines {
        write(&machine.store(), "a", "1").await;
        for member in settled(world, machine, machines.len()).await {
            assert!(machines.iter().any(|machine| machine.address == member.address), "{member:?}");
        }
    }
}

#[test]
fn a_member_announces_its_new_address() {
    simulate(40, async |world, mut machines| {
        settled(world, &machines[0], 3).await;
        machines[2].kill();
        write(&machines[0].store(), "meanwhile", "1").await;
        machines[2].address = "m33:1".to_owned();
        machines[2].start().await.unwrap();
        check_addresses(world, &machines).await;

        // The majority now needs the member that has moved.
        machines[0].kill();
        write(&machines[1].store(), "a", "2").await;
    });
}

#[test]
fn members_find_each_other_when_the_majority_has_new_addresses() {
    simulate(41, async |world, mut machines| {
        settled(world, &machines[0], 3).await;
        machines.iter().for_each(Machine::kill);
        machines[1].address = "m22:1".to_owned();
        machines[2].address = "m33:1".to_owned();
        join_all(machines.iter().map(Machine::start)).await.into_iter().for_each(Result::unwrap);
        check_addresses(world, &machines).await;
    });
}

#[test]
fn a_moved_member_is_found_although_the_others_have_a_majority_before_it_starts() {
    simulate(41, async |world, mut machines| {
        settled(world, &machines[0], 3).await;
        machines[0].kill();
        machines[0].address = "reused:1".to_owned();
        machines[0].start().await.unwrap();
        check_addresses(world, &machines).await;

        // The others meet at the former address of the first member. They have its new one in their configuration.
        machines.iter().for_each(Machine::kill);
        for (machine, address) in machines.iter_mut().zip(["m1:1", "reused:1", "m33:1"]) {
            machine.address = address.to_owned();
        }
        join_all(machines[1..].iter().map(Machine::start)).await.into_iter().for_each(Result::unwrap);
        world.seam().sleep(Duration::from_secs(30)).await;

        world.seam().timeout(Duration::from_secs(60), machines[0].start()).await.unwrap().unwrap();
        check_addresses(world, &machines).await;
    });
}

#[test]
fn a_member_is_reached_after_another_one_has_answered_at_its_former_address() {
    simulate(41, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let seam = world.host().seam();
        let config = PlainTransport::at(seam.sockets(), "caller:1", StoreConfig::new("/d".into())).await;
        let outsider = Arc::new(Peers::new(seam, config.transport, 0, 0));
        let constants = fetch_cluster_constants(&outsider, std::slice::from_ref(&machines[0].address)).await;
        let peers = Arc::new(outsider.for_cluster(constants.cluster));
        let id = machines[1].store().id();
        let peer = Peer { id: Some(id), address: machines[1].address.clone() };

        peers.set_addresses([(id, machines[0].address.clone())].into_iter());
        assert!(peers.call(&peer, Request::Constants, Duration::from_secs(5)).await.is_err());

        peers.redirect(id, &peer.address);
        peers.call(&peer, Request::Constants, Duration::from_secs(5)).await.unwrap();
    });
}

#[test]
fn a_member_that_was_removed_in_its_absence_is_told_so_at_any_address() {
    simulate(42, async |world, mut machines| {
        settled(world, &machines[0], 3).await;
        let id = machines[2].store().id();
        machines[2].kill();
        machines[0].store().remove_member(id).await.unwrap();
        world.seam().sleep(Duration::from_secs(10)).await;

        for address in ["m3:1", "m33:1"] {
            machines[2].address = address.to_owned();
            let error = machines[2].start().await.unwrap_err().to_string();
            assert!(error.contains("this member was removed from its cluster"), "{error}");
            machines[2].kill();
        }
        settled(world, &machines[0], 2).await;
    });
}

#[test]
fn a_survivor_is_backed_up_and_reset_and_the_former_members_stay_out() {
    simulate(43, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let (first, _) = leader(world, &machines).await;
        // The last write is neither in the survivor's checkpoint nor known to it as committed.
        machines[2].kill();
        let revision = write(&first.store(), "last", "1").await;
        machines.iter().for_each(Machine::kill);

        // The survivor is encrypted, and its usual start has addresses to join.
        let survivor = &machines[1];
        let check_status = async {
            wait_until(world, "the wait is reported", async || survivor.wait_status.borrow().is_some()).await;
            let status = survivor.wait_status.borrow().clone().unwrap();
            assert!(status.message.contains("m1:1 (") && status.message.contains("m3:1 ("), "{}", status.message);
            assert_eq!(objects(status.state.unwrap().backup().unwrap()), 1);
            survivor.kill();
        };
        futures::join!(survivor.start(), check_status).0.unwrap();

        let open = |keys| {
            StoppedStore::open(
                &StoreConfig { keys, ..StoreConfig::new("/d".into()) },
                LogReplay::All,
                &survivor.host.seam(),
            )
        };
        let error = open(seam::EncryptionKeys::none()).unwrap_err().to_string();
        assert!(error.contains("is encrypted with key"), "{error}");
        let stopped = open(keys([0])).unwrap();
        assert_eq!((objects(stopped.backup()), stopped.other_members().len()), (1, 2));
        stopped.reset().unwrap();

        survivor.start().await.unwrap();
        let store = survivor.store();
        assert_eq!(text(&store.view(), "last").as_deref(), Some("1"));
        assert!(store.events(revision).await.is_err(), "a watch cannot resume from before the reset");
        assert!(write(&store, "new", "1").await > Revision(revision.0 + 1_000_000));

        // Together, the former members would be a majority of the old cluster.
        for started in join_all([machines[0].start(), machines[2].start()]).await {
            assert!(started.unwrap_err().to_string().contains("the cluster was reset"));
        }
        machines[2].kill();
        machines[2].host.disk().replace();
        machines[0].kill();
        machines[2].start().await.unwrap();
        settled(world, survivor, 2).await;
        assert_eq!(text(&machines[2].store().view(), "last").as_deref(), Some("1"));
    });
}

#[test]
fn a_power_cut_during_a_reset_leaves_the_old_store_or_the_new_one() {
    for cut in 0.. {
        let world = Simulation::new(cut);
        let machine = Machine::new(&world, 1);
        let test = async {
            machine.start().await.unwrap();
            write(&machine.store(), "a", "1").await;
            machine.kill();

            let stopped = StoppedStore::open(&StoreConfig::new("/d".into()), LogReplay::All, &machine.host.seam());
            machine.host.disk().cut_after(cut);
            let is_reset = stopped.unwrap().reset().is_ok();
            machine.host.disk().power_cycle();

            machine.start().await.unwrap();
            assert_eq!(text(&machine.store().view(), "a").as_deref(), Some("1"), "cut after {cut} changes");
            is_reset
        };
        let is_reset = world.run(test).unwrap();
        world.kill();
        if is_reset {
            return;
        }
    }
}

#[test]
fn a_member_that_has_seen_its_removal_does_not_join_again_after_a_restart() {
    for (seed, is_leader) in [(43, true), (44, false)] {
        simulate(seed, async |world, machines| {
            // The founder never joins, so another member must lead.
            settled(world, &machines[0], 3).await;
            machines[0].kill();
            let (leader, follower) = leader(world, &machines).await;
            machines[0].start().await.unwrap();
            settled(world, &leader, 3).await;

            let removed = if is_leader { leader } else { follower };
            machines[0].store().remove_member(removed.store().id()).await.unwrap();
            world.seam().sleep(Duration::from_secs(1)).await;
            removed.kill();

            let error = removed.start().await.unwrap_err().to_string();
            assert!(error.contains("this member was removed from its cluster"), "{error}");
            removed.kill();
            settled(world, &machines[0], 2).await;
        });
    }
}
