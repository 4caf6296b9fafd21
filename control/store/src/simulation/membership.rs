//! Members join, leave, return without their disks, and catch up.

use std::io::Cursor;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, join_all, select};
use seam::sim::Simulation;

use super::member::Machine;
use super::{start_cluster, wait_until};
use crate::backup::restore;
use crate::error::ChangeError;
use crate::members::{MemberProblem, MemberStatus, Role};
use crate::progress::Progress;
use crate::store::{Store, StoreConfig};
use crate::testing::{text, write};

/// Runs a test with a cluster of three members.
pub(super) fn simulate(seed: u64, test: impl AsyncFnOnce(&Simulation, Vec<Machine>)) {
    let world = Simulation::new(seed);
    world.run(async { test(&world, start_cluster(&world, 3).await).await }).unwrap();
    world.kill();
}

fn applied(member: &MemberStatus) -> Option<u64> {
    member.progress.map(|progress| progress.applied)
}

/// Waits until the cluster has `count` members, all of them voters with the same entries, one of them the leader.
pub(super) async fn settled(world: &Simulation, machine: &Machine, count: usize) -> Vec<MemberStatus> {
    wait_until(world, "all members are voters with the same entries", async || {
        let members = machine.store().members().await;
        let leaders = members.iter().filter(|member| member.role == Role::Leader).count();
        let learners = members.iter().filter(|member| member.role == Role::Learner).count();
        let agree = members.iter().all(|member| applied(member).is_some() && applied(member) == applied(&members[0]));
        (members.len(), leaders, learners, agree) == (count, 1, 0, true)
    })
    .await;
    machine.store().members().await
}

/// The machine that leads, and another one.
pub(super) async fn leader(world: &Simulation, machines: &[Machine]) -> (Machine, Machine) {
    let leads = |machine: &&Machine| machine.running().is_some_and(|store| store.leadership().borrow().is_some());
    wait_until(world, "there is a leader", async || machines.iter().any(|machine| leads(&machine))).await;
    let leader = machines.iter().find(leads).unwrap();
    let other = machines.iter().find(|machine| machine.address != leader.address && machine.running().is_some());
    (leader.clone(), other.unwrap().clone())
}

/// Cuts all links of a machine.
fn cut_off(world: &Simulation, machine: &Machine, machines: &[Machine]) {
    for other in machines.iter().filter(|other| other.address != machine.address) {
        world.net().cut(&machine.host, &other.host);
        world.net().cut(&other.host, &machine.host);
    }
}

#[test]
fn a_member_without_its_disk_rejoins_with_a_new_id() {
    simulate(1, async |world, machines| {
        let before = settled(world, &machines[0], 3).await;
        let revision = write(&machines[1].store(), "a", "1").await;
        machines[2].kill();
        machines[2].host.disk().replace();
        machines[2].start().await.unwrap();
        let after = settled(world, &machines[2], 3).await;
        let id =
            |members: &[MemberStatus], address| members.iter().find(|member| member.address == address).unwrap().id;
        assert_ne!(id(&before, "m3:1"), id(&after, "m3:1"));
        assert_eq!((id(&before, "m1:1"), id(&before, "m2:1")), (id(&after, "m1:1"), id(&after, "m2:1")));
        let view = machines[2].store().view();
        assert_eq!((view.revision(), text(&view, "a").as_deref()), (revision, Some("1")));
    });
}

/// A change of several voters has two halves, and between them writes need a majority of the old and of the new voters.
/// In release 0.2.0, every change has them.
#[test]
fn an_interrupted_change_of_voters_is_finished() {
    simulate(12, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let (first, _) = leader(world, &machines).await;
        let store = first.store();
        let until = async |is_changing| {
            // The first half may take less than a millisecond.
            while store.changes_voters() != is_changing {
                world.seam().sleep(Duration::from_micros(20)).await;
            }
        };

        // Dropping the request leaves the second half undone.
        let is_interrupted =
            matches!(select(pin!(store.remove_other_voters()), pin!(until(true))).await, Either::Right(_));
        assert!(is_interrupted, "the change of voters was not seen");
        world.seam().timeout(Duration::from_secs(2), until(false)).await.expect("the change was not finished");

        settled(world, &first, 1).await;
        cut_off(world, &first, &machines);
        write(&store, "a", "1").await;
    });
}

#[test]
fn members_report_their_progress_unless_they_are_dead() {
    simulate(11, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let (first, other) = leader(world, &machines).await;
        let revision = write(&other.store(), "a", &"x".repeat(5_000)).await;
        let members = settled(world, &first, 3).await;
        let progress = members.iter().map(|member| member.progress.unwrap());
        for Progress { term, committed, applied, revision: newest, state_bytes, log_bytes, .. } in progress {
            assert_eq!((newest, committed), (revision, applied));
            assert!(term > 0 && applied > 0 && log_bytes > 5_000, "{members:?}");
            assert!((5_000..6_000).contains(&state_bytes), "{state_bytes}");
        }
        let status = |machine: &Machine| members.iter().find(|member| member.id == machine.store().id()).unwrap();
        assert!(status(&other).progress.unwrap().commit.p50 > Duration::ZERO);
        let dead = status(&other).id;
        other.kill();
        let members = first.store().members().await;
        let unreachable: Vec<_> =
            members.iter().filter(|member| member.progress.is_none()).map(|member| member.id).collect();
        assert_eq!(unreachable, [dead]);
    });
}

#[test]
fn a_member_that_joins_a_restored_cluster_gets_its_objects() {
    let world = Simulation::new(9);
    let machines = [1, 2, 3].map(|nth| Machine::new(&world, nth));
    let test = async {
        machines[0].start().await.unwrap();
        write(&machines[0].store(), "a", "1").await;
        let file = machines[0].store().backup().map(|part| part.unwrap()).collect::<Vec<_>>().concat();
        machines[0].kill();
        machines[0].host.disk().replace();
        restore(&StoreConfig::new("/d".into()), Cursor::new(file), &machines[0].host.seam()).unwrap();
        for machine in &machines {
            machine.start().await.unwrap();
        }
        settled(&world, &machines[0], 3).await;
        let revision = write(&machines[1].store(), "b", "1").await;
        for machine in &machines {
            machine.store().read_barrier().await.unwrap();
            let view = machine.store().view();
            assert_eq!((view.revision(), text(&view, "a").as_deref()), (revision, Some("1")), "{}", machine.address);
        }
    };
    world.run(test).unwrap();
    world.kill();
}

#[test]
fn a_single_member_without_an_address_can_be_joined() {
    let world = Simulation::new(10);
    let machines = [1, 2].map(|nth| Machine::new(&world, nth));
    let test = async {
        let seam = machines[0].host.seam();
        let single = async {
            let store = Store::open(StoreConfig::new("/d".into()), seam).await.unwrap();
            write(&store, "a", "1").await;
            store.close().await.unwrap();
        };
        machines[0].host.call(single).await.unwrap();
        for machine in &machines {
            machine.start().await.unwrap();
        }
        let members = settled(&world, &machines[1], 2).await;
        assert!(
            members.iter().all(|member| machines.iter().any(|machine| machine.address == member.address)),
            "{members:?}"
        );
        assert_eq!(text(&machines[1].store().view(), "a").as_deref(), Some("1"));
    };
    world.run(test).unwrap();
    world.kill();
}

#[test]
fn the_last_voter_cannot_be_removed() {
    simulate(2, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let unknown = machines[1].store().remove_member(7).await;
        assert_eq!(unknown, Err(ChangeError::Unknown(7)));
        // Another member removes the leader, and writes continue.
        let (first, other) = leader(world, &machines).await;
        other.store().remove_member(first.store().id()).await.unwrap();
        write(&other.store(), "a", "1").await;
        let former = first.store();
        world
            .seam()
            .timeout(Duration::from_secs(1), former.wait_until_removed())
            .await
            .expect("it knows of its removal");
        drop(former);
        first.kill();
        settled(world, &other, 2).await;
        let (leader, other) = leader(world, &machines).await;
        leader.store().remove_member(other.store().id()).await.unwrap();
        other.kill();
        write(&leader.store(), "a", "2").await;
        let last = leader.store().id();
        assert_eq!(leader.store().remove_member(last).await, Err(ChangeError::Last(last)));
    });
}

#[test]
fn a_removal_that_would_lose_the_quorum_is_refused() {
    for (seed, problem) in [(20, "does not respond"), (21, "is full")] {
        simulate(seed, async |world, machines| {
            settled(world, &machines[0], 3).await;
            let (first, broken) = leader(world, &machines).await;
            let third = machines.iter().find(|machine| ![&first.address, &broken.address].contains(&&machine.address));
            let (healthy, broken_id) = ([first.store(), third.unwrap().store()], broken.store().id());
            if problem == "is full" {
                broken.host.set_disk_full(true);
            } else {
                broken.kill();
            }

            for (asked, removed) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
                let error = healthy[asked].remove_member(healthy[removed].id()).await.unwrap_err();
                let ChangeError::WouldLoseQuorum { unhealthy, .. } = error else { panic!("{error}") };
                assert!(unhealthy.contains(&broken.address) && unhealthy.contains(problem), "{unhealthy}");
                write(&healthy[asked], "a", "1").await;
            }

            healthy[1].remove_member(broken_id).await.unwrap();
            settled(world, &first, 2).await;
        });
    }
}

#[test]
fn of_two_removals_that_would_lose_the_quorum_together_one_is_refused() {
    let world = Simulation::new(22);
    let test = async {
        let machines = start_cluster(&world, 4).await;
        settled(&world, &machines[0], 4).await;
        let (first, dead) = leader(&world, &machines).await;
        dead.kill();

        let store = first.store();
        let others = machines.iter().filter_map(Machine::running).filter(|other| other.id() != store.id());
        let results = join_all(others.map(|other| store.remove_member(other.id()))).await;
        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1, "{results:?}");
        write(&store, "a", "1").await;
    };
    world.run(test).unwrap();
    world.kill();
}

#[test]
fn a_removal_without_a_quorum_is_refused_and_does_not_happen_later() {
    simulate(23, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let (first, other) = leader(world, &machines).await;
        cut_off(world, &first, &machines);

        let refused = first.store().remove_member(other.store().id()).await;
        assert!(matches!(refused, Err(ChangeError::NoQuorum { .. })), "{refused:?}");

        world.net().heal();
        write(&first.store(), "a", "1").await;
        settled(world, &first, 3).await;
    });
}

#[test]
fn a_learner_is_not_promoted_while_it_cannot_write() {
    let world = Simulation::new(24);
    let [first, second] = [1, 2].map(|nth| Machine::new(&world, nth));
    let test = async {
        first.start().await.unwrap();
        let fill_disk = async {
            while first.store().members().await.iter().filter_map(applied).filter(|index| *index > 0).count() < 2 {
                world.seam().sleep(Duration::from_millis(1)).await;
            }
            second.host.set_disk_full(true);
            world.seam().sleep(Duration::from_secs(5)).await;

            write(&first.store(), "a", "1").await;
            let members = first.store().members().await;
            let learner = members.iter().find(|member| member.role == Role::Learner).unwrap();
            assert!(
                matches!((&learner.problem, learner.progress), (Some(MemberProblem::CannotWrite(_)), None)),
                "{learner:?}"
            );
            second.host.set_disk_full(false);
        };
        futures::future::join(second.start(), fill_disk).await.0.unwrap();
        settled(&world, &first, 2).await;
    };
    world.run(test).unwrap();
    world.kill();
}

#[test]
fn a_planned_stop_of_the_leader_needs_no_election() {
    simulate(3, async |world, machines| {
        let seam = world.seam();
        settled(world, &machines[0], 3).await;
        let (first, other) = leader(world, &machines).await;
        let survivor = other.store();
        let started = seam.moment();
        let ((), _) = futures::join!(first.close(), write(&survivor, "a", "1"));
        let planned_stop = seam.moment().since(started);
        first.start().await.unwrap();
        settled(world, &first, 3).await;
        let (second, other) = leader(world, &machines).await;
        let started = seam.moment();
        // Its connections stay open, as after a power cut.
        cut_off(world, &second, &machines);
        second.kill();
        write(&other.store(), "a", "2").await;
        let crash = seam.moment().since(started);
        assert!(planned_stop < Duration::from_millis(300), "{planned_stop:?}: no shorter than an election");
        assert!(crash > planned_stop && crash < Duration::from_secs(3), "{crash:?}");
        println!("without a leader for {planned_stop:?} after a planned stop, {crash:?} after a crash");
    });
}

#[test]
fn a_leader_with_a_full_disk_transfers_leadership() {
    simulate(8, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let (first, other) = leader(world, &machines).await;
        let started = world.seam().moment();
        first.host.set_disk_full(true);
        write(&other.store(), "a", "1").await;
        let duration = world.seam().moment().since(started);
        assert!(duration < Duration::from_secs(3), "{duration:?}");
        first.host.set_disk_full(false);
        settled(world, &first, 3).await;
        assert_eq!(text(&first.store().view(), "a").as_deref(), Some("1"));
    });
}

#[test]
fn a_partitioned_member_does_not_depose_the_leader_on_its_return() {
    simulate(7, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let (first, other) = leader(world, &machines).await;
        let epoch = *first.store().leadership().borrow();
        // First it receives nothing but can send, then neither.
        let third =
            machines.iter().find(|machine| ![&first.address, &other.address].contains(&&machine.address)).unwrap();
        for _ in 0..2 {
            world.net().cut(&first.host, &third.host);
            world.net().cut(&other.host, &third.host);
            world.seam().sleep(Duration::from_secs(5)).await;
            cut_off(world, third, &machines);
            world.seam().sleep(Duration::from_secs(5)).await;
            world.net().heal();
            write(&third.store(), "a", "1").await;
        }
        assert_eq!(*first.store().leadership().borrow(), epoch);
    });
}

#[test]
fn a_partitioned_member_learns_of_its_removal_on_its_return() {
    for (seed, is_leader) in [(30, true), (31, false)] {
        simulate(seed, async |world, machines| {
            settled(world, &machines[0], 3).await;
            let (first, other) = leader(world, &machines).await;
            let (removed, remaining) = if is_leader { (first, other) } else { (other, first) };
            cut_off(world, &removed, &machines);
            world.seam().sleep(Duration::from_secs(5)).await;
            remaining.store().remove_member(removed.store().id()).await.unwrap();
            world.seam().sleep(Duration::from_secs(60)).await;

            world.net().heal();
            let store = removed.store();
            let known = world.seam().timeout(Duration::from_secs(30), store.wait_until_removed()).await;
            known.expect("it knows of its removal");
        });
    }
}

#[test]
fn a_cluster_recovers_from_a_power_cut_of_all_members() {
    simulate(4, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let revision = write(&machines[0].store(), "a", "1").await;
        for machine in &machines {
            machine.kill();
            machine.host.disk().power_cycle();
        }
        // The first one waits for a majority, longer than a replay may take.
        let late = async {
            world.seam().sleep(Duration::from_secs(100)).await;
            machines[1].start().await
        };
        let (first, second) = futures::join!(machines[0].start(), late);
        first.and(second).unwrap();
        machines[2].start().await.unwrap();
        join_all(machines.iter().map(async |machine| {
            machine.store().read_barrier().await.unwrap();
            assert_eq!(machine.store().view().revision(), revision);
        }))
        .await;
    });
}

#[test]
fn a_paused_leader_does_not_return_stale_reads() {
    simulate(5, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let (old, other) = leader(world, &machines).await;
        write(&other.store(), "a", "old").await;
        old.host.pause();
        write(&other.store(), "a", "new").await;
        old.host.resume();
        let store = old.store();
        assert_eq!(text(&store.view(), "a").as_deref(), Some("old"), "without a read barrier, the view is stale");
        store.read_barrier().await.unwrap();
        assert_eq!(text(&store.view(), "a").as_deref(), Some("new"));
    });
}

#[test]
fn an_interrupted_snapshot_transfer_resumes() {
    simulate(6, async |world, machines| {
        settled(world, &machines[0], 3).await;
        let (leader, other) = leader(world, &machines).await;
        let third =
            machines.iter().find(|machine| ![&leader.address, &other.address].contains(&&machine.address)).unwrap();
        third.kill();
        let large = "x".repeat(200_000);
        for nth in 0..40 {
            write(&leader.store(), &format!("large{nth}"), &large).await;
        }
        world.seam().sleep(Duration::from_secs(10)).await;
        let before = world.net().bytes_sent(&leader.host, &third.host);
        let writes = async {
            for nth in 0..200 {
                write(&other.store(), "small", &nth.to_string()).await;
            }
        };
        let partition = async {
            // Cut the link after five of eight parts, for longer than the timeout of a part.
            let half_sent = || world.net().bytes_sent(&leader.host, &third.host) - before > 5_000_000;
            wait_until(world, "half of the state was sent", async || half_sent()).await;
            world.net().cut(&third.host, &leader.host);
            world.seam().sleep(Duration::from_secs(15)).await;
            world.net().heal();
        };
        let (started, (), ()) = futures::join!(third.start(), writes, partition);
        started.unwrap();
        settled(world, third, 3).await;
        let view = third.store().view();
        assert_eq!(text(&view, "small").as_deref(), Some("199"));
        assert!((0..40).all(|nth| text(&view, &format!("large{nth}")).as_deref() == Some(&large)));
        let sent = world.net().bytes_sent(&leader.host, &third.host) - before;
        assert!(sent < 12_000_000, "{sent} bytes for a state of 8,000,000: the transfer started again");
    });
}
