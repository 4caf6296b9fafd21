//! Faults of the disk that has a worker's volumes. Each one checks that it has hit the applications.

use super::api::revision;
use super::faults::Injector;
use super::machines::node_name;
use super::node_health::NODES;
use crate::support::control_plane::Member;
use crate::support::ledger::Backend;
use crate::support::wait;

/// A kind of disk fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskFault {
    /// The machine loses power and boots without the disk, which returns later.
    MissingAtBoot,
    /// The disk is unmounted, the pods that use it are replaced, and it returns.
    MissingForNewPods,
    /// The disk is unmounted, the containers that use it are killed, and it returns.
    MissingForNewContainers,
    /// The disk is full until writes fail.
    Full,
    /// The same, and the pods that use it are replaced while it is full.
    FullForNewPods,
    /// The machine loses all its files, and joins again under its name.
    Wipe,
}

impl DiskFault {
    pub(crate) const ALL: [Self; 6] = [
        Self::MissingAtBoot,
        Self::MissingForNewPods,
        Self::MissingForNewContainers,
        Self::Full,
        Self::FullForNewPods,
        Self::Wipe,
    ];
}

impl Injector<'_> {
    /// Injects a fault while the applications work, and waits until they work again with all their data.
    pub(crate) fn inject_disk_fault(&mut self, fault: DiskFault, worker: usize) {
        self.applications.wait_until_available(self.machines);

        match fault {
            DiskFault::MissingAtBoot => self.without_disk(worker, Self::boot_without_disk),
            DiskFault::MissingForNewPods => self.without_disk(worker, Self::replace_pods),
            DiskFault::MissingForNewContainers => self.without_disk(worker, Self::kill_containers),
            DiskFault::Full => self.with_full_disk(worker, |_, _| {}),
            DiskFault::FullForNewPods => self.with_full_disk(worker, Self::replace_pods_on_full_disk),
            DiskFault::Wipe => self.wipe(worker),
        }

        self.applications.wait_until_available(self.machines);
    }

    fn member(&self) -> &Member {
        &self.machines.members()[0]
    }

    fn current_revision(&self) -> u64 {
        revision(&self.runtime.block_on(self.api.get(NODES)))
    }

    fn without_disk(&mut self, worker: usize, restart: fn(&mut Self, usize)) {
        let since = self.current_revision();
        self.machines.disk(worker).unmount();
        restart(self, worker);

        self.applications.on(worker).for_each(|application| application.expect_loss(self.member(), since));
        self.machines.disk(worker).mount();
    }

    fn with_full_disk(&mut self, worker: usize, meanwhile: fn(&mut Self, usize)) {
        for application in self.applications.on(worker) {
            // A database can reuse or release space of its own files for a while. A timeout does not count as a refusal.
            wait::until_ok(|| {
                self.machines.disk(worker).fill();
                match application.write() {
                    Err(error) if error.to_string().starts_with("HTTP/1.1 500") => Ok(()),
                    other => Err(format!("a write to a full disk returned {other:?}")),
                }
            });
            application.read().ok();
        }

        meanwhile(self, worker);
        self.machines.disk(worker).free();
    }

    fn boot_without_disk(&mut self, worker: usize) {
        self.power_cycle(worker);
        self.machines.bireme(worker).start(&[]);
        self.runtime.block_on(self.pods.replace_resident(self.machines, worker));
    }

    /// Cuts the power, and boots the machine without its disk and without starting `bireme`.
    fn power_cycle(&mut self, worker: usize) {
        self.runtime.block_on(self.pods.wait_for_resident(self.machines, worker));
        self.machines.cut_power(&[worker]);
        self.machines.boot(worker, self.machines.testbed.host(worker));
        self.machines.disk(worker).unmount();
    }

    fn replace_pods(&mut self, worker: usize) {
        self.applications.on(worker).for_each(|application| application.ledger.stop(self.member()));
        self.applications.on(worker).for_each(|application| application.ledger.start(self.member()));
    }

    fn replace_pods_on_full_disk(&mut self, worker: usize) {
        self.applications.on(worker).for_each(|application| application.ledger.stop(self.member()));
        // The store can have released its write-ahead log.
        self.machines.disk(worker).fill();

        for application in self.applications.on(worker) {
            application.ledger.start(self.member());
            // A pod must be able to mount a full volume, or nobody could clean it up.
            wait::until_ok(|| match application.ledger.pod_field(self.member(), ".status.phase") {
                phase if phase == "Running" => Ok(()),
                phase => Err(phase),
            });
            application.read().ok();
        }
    }

    fn kill_containers(&mut self, worker: usize) {
        for application in self.applications.on(worker) {
            let uid = application.ledger.pod_field(self.member(), ".metadata.uid");
            self.machines.kill_in_pod(worker, &uid, |process| match application.ledger.backend {
                Backend::Pvc => process.command().starts_with("httpd"),
                Backend::DefaultStore => process.status("Name") == "bireme-wasm",
            });
        }
    }

    fn wipe(&mut self, worker: usize) {
        self.power_cycle(worker);
        self.machines.wipe(worker);
        self.runtime.block_on(self.api.delete(&format!("{NODES}/{}", node_name(worker))));
        self.runtime.block_on(self.pods.delete_pending(worker));

        let since = self.current_revision();
        self.machines.join(worker);
        self.machines.testbed.import_busybox();
        self.runtime.block_on(self.pods.replace_wiped_resident(self.machines, worker));
        self.applications.on(worker).for_each(|application| application.expect_loss(self.member(), since));

        self.machines.install_disk(worker);
        self.applications.on(worker).for_each(|application| application.accept_loss(self.member()));
    }
}
