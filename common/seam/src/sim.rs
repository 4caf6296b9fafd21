//! A single-threaded simulated world, determined by a seed.

pub mod disk;
mod executor;
mod host;
pub mod net;

pub use disk::SimDisk;
pub(crate) use executor::HostId;
pub use executor::{Deadlock, Executor};
pub use host::Host;
pub use net::SimNet;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::Seam;
use crate::random::Random;

/// A simulated world: virtual time, tasks interleaved by the seed, hosts whose disks can lose power, and a network
/// between them.
#[derive(Clone, Debug)]
pub struct Simulation {
    executor: Executor,
    net: SimNet,
    random: Random,
    /// The host of the test itself.
    test_host: Host,
    /// Number of hosts.
    hosts: Arc<Mutex<HostId>>,
    seam: Seam,
}

impl Simulation {
    /// Creates the world of this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let random = Random::seeded(seed);
        let executor = Executor::new(Random::seeded(random.u64()));
        let disk = SimDisk::new(Random::seeded(random.u64()));
        let net = SimNet::new(&executor, Random::seeded(random.u64()));
        let test_host = Host::new(executor.clone(), disk, net.clone(), random.clone());
        let seam = test_host.seam();
        Self { executor, net, random, test_host, hosts: Arc::default(), seam }
    }

    /// Adds a host.
    #[must_use]
    pub fn host(&self) -> Host {
        let id = {
            let mut hosts = self.hosts.lock();
            *hosts += 1;
            *hosts
        };
        let random = Random::seeded(self.random.u64());
        let disk = SimDisk::new(Random::seeded(random.u64()));
        Host::new(self.executor.for_host(id), disk, self.net.clone(), random)
    }

    /// The network, to cut its links.
    #[must_use]
    pub fn net(&self) -> &SimNet {
        &self.net
    }

    /// The seam for the code under test.
    #[must_use]
    pub fn seam(&self) -> Seam {
        self.seam.clone()
    }

    /// Runs until `main` is done. Other tasks are suspended and continue with the next run.
    ///
    /// # Errors
    /// When every task waits and no sleep is pending.
    pub fn run<T>(&self, main: impl Future<Output = T>) -> Result<T, Deadlock> {
        self.executor.run(main)
    }

    /// Drops all tasks of all hosts, like killed processes.
    pub fn kill(&self) {
        self.executor.kill(true);
    }

    /// The disk, to cut its power.
    #[must_use]
    pub fn disk(&self) -> &SimDisk {
        self.test_host.disk()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn time_passes_only_when_no_task_can_run() {
        let world = Simulation::new(1);
        let seam = world.seam();
        let started = seam.now();
        world.run(async { seam.sleep(Duration::from_secs(3600)).await }).unwrap();
        assert_eq!(world.seam().now().duration_since(started).as_secs(), 3600);
        let result = world.run(seam.timeout(Duration::from_secs(1), std::future::pending::<()>())).unwrap();
        assert_eq!(result, Err(crate::Elapsed(Duration::from_secs(1))));
    }

    /// The order in which five equal tasks run.
    fn interleaving(seed: u64) -> Vec<u64> {
        let world = Simulation::new(seed);
        let seam = world.seam();
        let order = Arc::new(Mutex::new(Vec::new()));
        for task in 0..5 {
            let order = Arc::clone(&order);
            let task_seam = seam.clone();
            seam.spawn("turn", async move {
                for _ in 0..4 {
                    order.lock().push(task);
                    task_seam.sleep(Duration::ZERO).await;
                }
            });
        }
        world.run(seam.sleep(Duration::from_secs(1))).unwrap();
        order.lock().clone()
    }

    #[test]
    fn a_seed_determines_the_interleaving() {
        assert_eq!(interleaving(7), interleaving(7));
        assert!((0..10).any(|seed| interleaving(seed) != interleaving(7)));
        assert_eq!(interleaving(7).len(), 20);
    }

    #[test]
    fn a_world_where_every_task_waits_is_a_deadlock() {
        let world = Simulation::new(1);
        assert!(world.run(std::future::pending::<()>()).is_err());
    }

    #[test]
    fn a_worker_handles_queued_items_as_one_batch() {
        let world = Simulation::new(3);
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&sizes);
        let worker = world.seam().worker("sizes", 8, move |batch: Vec<u8>| recorded.lock().push(batch.len())).unwrap();
        world
            .run(async {
                for work in 0..20 {
                    worker.send(work).await.unwrap();
                }
                worker.finish().await;
            })
            .unwrap();
        let sizes = sizes.lock();
        assert_eq!(sizes.iter().sum::<usize>(), 20);
        assert!(sizes.iter().any(|size| *size > 1), "{sizes:?}");
    }

    #[test]
    fn an_aborted_task_ends_at_its_next_await() {
        let world = Simulation::new(1);
        let task = world.seam().spawn("forever", std::future::pending());
        world
            .run(async {
                task.abort();
                task.ended().await;
            })
            .unwrap();
    }

    #[test]
    fn a_power_cut_keeps_synced_data_and_some_unsynced_sectors() {
        let mut lost = 0;
        let mut torn = 0;
        for seed in 0..50 {
            let world = Simulation::new(seed);
            let disk = world.seam().disk().clone();
            let path = Path::new("/d/f");
            let file = disk.open(path).unwrap();
            file.write_at(0, &[1; 2048]).unwrap();
            file.sync().unwrap();
            disk.sync_dir(Path::new("/d")).unwrap();
            file.write_at(0, &[2; 1024]).unwrap();
            world.disk().power_cycle();
            assert!(file.sync().is_err(), "a file opened before the cut is unusable");
            let content = disk.read(path).unwrap();
            assert_eq!(content[1024..], [1; 1024]);
            for sector in content.chunks(512) {
                assert!(sector.iter().all(|byte| *byte == sector[0]), "a sector is written as a whole");
            }
            lost += u32::from(content[0] == 1 && content[512] == 1);
            torn += u32::from(content[0] != content[512]);
        }
        assert!(lost > 0 && torn > 0, "lost {lost}, torn {torn}");
    }

    #[test]
    fn a_failed_sync_loses_its_writes_even_if_the_next_one_succeeds() {
        let world = Simulation::new(1);
        let disk = world.seam().disk().clone();
        let path = Path::new("/d/f");
        disk.write_durably(path, &[1; 512]).unwrap();
        let file = disk.open(path).unwrap();
        file.write_at(0, &[2; 512]).unwrap();
        world.disk().fail_sync();
        assert!(file.sync().is_err());
        file.sync().unwrap();
        assert_eq!(disk.read(path).unwrap(), [2; 512]);
        world.disk().power_cycle();
        assert_eq!(disk.read(path).unwrap(), [1; 512], "the second sync does not write the lost data");
    }

    #[test]
    fn a_lock_has_one_holder_and_names_it() {
        let world = Simulation::new(1);
        let disk = world.seam().disk().clone();
        let guard = disk.lock(Path::new("/d/lock"), "7").unwrap().unwrap();
        assert_eq!(disk.lock(Path::new("/d/lock"), "8").unwrap().unwrap_err(), "7");
        drop(guard);
        assert!(disk.lock(Path::new("/d/lock"), "8").unwrap().is_ok());
    }

    #[test]
    fn a_power_cut_during_a_durable_write_leaves_the_old_or_the_new_file() {
        for cut in 0..8 {
            let world = Simulation::new(cut);
            let disk = world.seam().disk().clone();
            let path = Path::new("/d/f");
            disk.write_durably(path, b"old").unwrap();
            world.disk().cut_after(cut);
            let written = disk.write_durably(path, b"new");
            world.disk().power_cycle();
            let content = disk.read(path).unwrap();
            assert!(content == b"new" || (content == b"old" && written.is_err()), "{content:?}");
        }
    }

    #[test]
    fn pausing_or_killing_a_host_leaves_others_running() {
        let world = Simulation::new(1);
        let first = world.host();
        let second = world.host();
        let counts = [&first, &second].map(|host| {
            let seam = host.seam();
            let count = Arc::new(Mutex::new(0));
            let counted = Arc::clone(&count);
            host.seam().spawn("count", async move {
                loop {
                    seam.sleep(Duration::from_secs(1)).await;
                    *counted.lock() += 1;
                }
            });
            count
        });
        let progressed = || {
            world.run(world.seam().sleep(Duration::from_secs(10))).unwrap();
            counts.each_ref().map(|count| std::mem::take(&mut *count.lock()) > 0)
        };
        assert_eq!(progressed(), [true, true]);
        first.pause();
        assert_eq!(progressed(), [false, true]);
        first.resume();
        assert_eq!(progressed(), [true, true]);
        first.kill();
        assert_eq!(progressed(), [false, true]);
        assert_eq!(world.run(first.call(async { 7 })).unwrap(), Some(7), "a new process can run on it");
    }

    #[test]
    fn data_sent_over_a_cut_link_arrives_once_it_is_restored() {
        let world = Simulation::new(1);
        let client_host = world.host();
        let server_host = world.host();
        let seam = world.seam();
        let timeout = Duration::from_secs(1);
        world
            .run(async {
                let mut listener = server_host.seam().sockets().listen("other:1").await.unwrap();
                let mut client = client_host.seam().sockets().connect("other:1").await.unwrap();
                let mut server = listener.accept().await.unwrap();
                world.net().cut(&client_host, &server_host);
                client.write_all(b"a").await.unwrap();
                server.write_all(b"b").await.unwrap();
                assert_eq!(client.read_u8().await.unwrap(), b'b', "the other direction is open");
                assert!(seam.timeout(timeout, server.read_u8()).await.is_err());
                let sockets = client_host.seam().sockets().clone();
                assert!(seam.timeout(timeout, sockets.connect("other:1")).await.is_err());
                world.net().heal();
                assert_eq!(server.read_u8().await.unwrap(), b'a');
                drop(server);
                assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
            })
            .unwrap();
    }

    #[test]
    fn sockets_connect_by_name() {
        let world = Simulation::new(1);
        let sockets = world.seam().sockets().clone();
        world
            .run(async {
                assert_eq!(sockets.connect("a:1").await.err().unwrap().kind(), std::io::ErrorKind::ConnectionRefused);
                let mut listener = sockets.listen("a:1").await.unwrap();
                assert!(sockets.listen("a:1").await.is_err());
                let mut client = sockets.connect("a:1").await.unwrap();
                let mut server = listener.accept().await.unwrap();
                client.write_all(b"hello").await.unwrap();
                let mut received = [0; 5];
                server.read_exact(&mut received).await.unwrap();
                assert_eq!(&received, b"hello");
            })
            .unwrap();
    }
}
