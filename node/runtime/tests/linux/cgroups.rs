//! Tests of cgroups.

use runtime_contract::Limits;

use crate::pod::{Fixture, pipes, reap};

pub(crate) fn limits_can_be_set_and_removed() {
    let tight = Limits {
        cpu_request_milli: Some(500),
        cpu_limit_milli: Some(1000),
        memory: Some(64 << 20),
        pids: Some(20),
        ..Limits::default()
    };
    let fixture = Fixture::with_limits(&tight);
    fixture.group.update(&Limits { memory: Some(32 << 20), ..tight }).unwrap();
    fixture.group.update(&tight).unwrap();
    fixture.group.update(&Limits::default()).unwrap();
    fixture.check("echo runs", "runs");
    let usage = fixture.group.usage().unwrap();
    assert!(usage.cpu_nanos > 100_000, "{usage:?}");
}

pub(crate) fn kill_all_kills_every_process() {
    let fixture = Fixture::new();
    let started = fixture.start(&["sh", "-c", "sleep 1000 & sleep 1000 & wait"], pipes().1).unwrap();
    while fixture.group.procs().unwrap().len() < 3 {
        std::thread::yield_now();
    }
    fixture.group.kill_all().unwrap();
    assert_eq!(reap(started.pid), 137);
    fixture.group.remove().unwrap();
    assert!(!fixture.group.exists());
}

pub(crate) fn a_frozen_cgroup_uses_no_cpu_time() {
    let fixture = Fixture::new();
    let started = fixture.start(&["sh", "-c", "while true; do true; done"], pipes().1).unwrap();
    fixture.group.freeze().unwrap();

    // The kernel accounts for the last time slice only after it has reported the process as frozen.
    let usage_after_pause = || {
        std::thread::sleep(std::time::Duration::from_millis(100));
        fixture.group.usage().unwrap().cpu_nanos
    };
    let before = usage_after_pause();
    assert_eq!(usage_after_pause(), before, "a frozen loop used CPU time");

    fixture.group.thaw().unwrap();
    while fixture.group.usage().unwrap().cpu_nanos <= before {
        std::thread::yield_now();
    }
    fixture.group.kill_all().unwrap();
    assert_eq!(reap(started.pid), 137);
}

pub(crate) fn removing_a_cgroup_twice_succeeds() {
    let fixture = Fixture::new();
    fixture.group.remove().unwrap();
    fixture.group.remove().unwrap();
    fixture.group.kill_all().unwrap();
    assert_eq!(fixture.group.procs().unwrap(), Vec::<i32>::new());
}

pub(crate) fn exceeding_the_memory_limit_kills_the_container() {
    let fixture = Fixture::with_limits(&Limits { memory: Some(32 << 20), ..Limits::default() });
    let outcome = fixture.run(&["dd", "if=/dev/zero", "of=/dev/null", "bs=100M", "count=1"]).unwrap();
    assert_eq!(outcome.code, 137);
    // On v2 all processes of a container are killed together, and each is counted.
    assert!(fixture.group.oom_kills().unwrap() >= 1);
}

pub(crate) fn the_process_limit_prevents_forks() {
    let fixture = Fixture::with_limits(&Limits { pids: Some(8), ..Limits::default() });
    let outcome =
        fixture.run(&["sh", "-c", "for i in 1 2 3 4 5 6 7 8 9 10; do sleep 1000 & done; echo all started"]).unwrap();
    assert!(outcome.output.contains("Resource temporarily unavailable"), "{outcome:?}");
}

pub(crate) fn an_oom_kill_can_spare_the_other_processes() {
    let mut fixture = Fixture::with_limits(&Limits { memory: Some(32 << 20), ..Limits::default() });
    fixture.options.single_process_oom_kill = true;
    fixture.check("{ dd if=/dev/zero of=/dev/null bs=100M count=1; } 2>/dev/null; echo $?", "137");
}
