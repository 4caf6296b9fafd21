//! Applications with data on the workers' disks, and clients that write and read it during all faults.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use super::Load;
use super::machines::{MEMBERS, Machines, node_name};
use super::records::{Counts, Records};
use crate::support::control_plane::Member;
use crate::support::ledger::{Backend, Ledger};
use crate::support::wait::{self, LIMIT};

/// Each application has its own port, because a machine can get the former address of another.
const FIRST_PORT: u16 = 8000;

/// For each worker, a Linux pod with a PVC and a Wasm pod with a default store.
pub(crate) struct Applications {
    all: Vec<Arc<Application>>,
    /// A client ends when its sender is dropped.
    clients: Vec<(mpsc::Sender<()>, JoinHandle<()>)>,
}

/// An application, with the model of its data.
pub(crate) struct Application {
    pub(crate) ledger: Ledger,
    /// The machine that has the volume.
    worker: usize,
    /// The machine that serves the requests.
    host: usize,
    address: Mutex<String>,
    records: Mutex<Records>,
}

impl Applications {
    pub(crate) fn start(machines: &Machines, load: Load) -> Self {
        let places = (MEMBERS..machines.len()).flat_map(|nth| [(nth, Backend::Pvc), (nth, Backend::DefaultStore)]);
        let create = |((worker, backend), port)| Arc::new(Application::create(machines, worker, backend, port));
        let mut applications = Self { all: places.zip(FIRST_PORT..).map(create).collect(), clients: Vec::new() };
        applications.wait_until_available(machines);

        let clients = applications.all.iter().map(|each| start_client(Arc::clone(each), load.record_pause));
        applications.clients = clients.collect();
        applications
    }

    /// The applications whose volumes are on a worker.
    pub(crate) fn on(&self, worker: usize) -> impl Iterator<Item = &Application> {
        self.all.iter().map(Arc::as_ref).filter(move |application| application.worker == worker)
    }

    /// Tells the clients the current addresses of the machines.
    pub(crate) fn follow(&self, machines: &Machines) {
        self.all.iter().for_each(|each| *each.address.lock().unwrap() = machines.testbed.address(each.host));
    }

    /// Waits until each application stores a record and returns all of them, and checks that they are on the worker's disk.
    pub(crate) fn wait_until_available(&self, machines: &Machines) {
        let member = &machines.members()[0];
        for application in &self.all {
            let attempt = || application.write().and_then(|()| application.read());
            if let Err(error) = wait::poll(LIMIT, || attempt().ok()).map_or_else(attempt, Ok) {
                panic!("the application is unavailable: {error}: {}", application.ledger.describe(member));
            }

            let directory = application.ledger.directory(member);
            assert!(machines.disk(application.worker).holds(&directory), "no fault would hit {directory:?}");
        }
        assert_eq!(self.violations(), Vec::<String>::new());
    }

    /// Stops the clients, and checks that the data of each backend was written, read, and hit by faults.
    pub(crate) fn finish(&mut self, machines: &Machines) {
        self.wait_until_available(machines);
        for (sender, client) in self.clients.drain(..) {
            drop(sender);
            client.join().unwrap();
        }

        for backend in [Backend::Pvc, Backend::DefaultStore] {
            let is_tested = self.all.iter().filter(|each| each.ledger.backend == backend).any(|application| {
                let Counts { acknowledged_writes, failed_writes, checked_reads, failed_reads, .. } =
                    application.records().counts;
                ![acknowledged_writes, failed_writes, checked_reads, failed_reads].contains(&0)
            });
            assert!(is_tested, "{backend:?} was not tested:\n{}", self.summary());
        }
    }

    pub(crate) fn summary(&self) -> String {
        let lines = self.all.iter().map(|each| format!("  {}: {:?}", each.name(), each.records().counts));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// The first violation of each application.
    pub(crate) fn violations(&self) -> Vec<String> {
        let first = |each: &Arc<Application>| Some(format!("{}: {}", each.name(), each.records().violations.first()?));
        self.all.iter().filter_map(first).collect()
    }
}

fn start_client(application: Arc<Application>, pause: Duration) -> (mpsc::Sender<()>, JoinHandle<()>) {
    let (sender, receiver) = mpsc::channel();
    let client = std::thread::spawn(move || {
        while receiver.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            application.write().ok();
            application.read().ok();
        }
    });
    (sender, client)
}

impl Application {
    fn create(machines: &Machines, worker: usize, backend: Backend, host_port: u16) -> Self {
        // The Wasm pod runs on another machine than its store, so that it keeps answering while the store has a fault.
        let host = if backend == Backend::Pvc { worker } else { worker % MEMBERS };
        let ledger = Ledger { backend, namespace: node_name(worker), host_port };
        ledger.create(&machines.members()[0], &node_name(host), &node_name(worker));
        Self { ledger, worker, host, address: Mutex::new(machines.testbed.address(host)), records: Mutex::default() }
    }

    fn name(&self) -> String {
        format!("{:?} on {}", self.ledger.backend, node_name(self.worker))
    }

    fn address(&self) -> String {
        self.address.lock().unwrap().clone()
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap()
    }

    /// Writes a new record.
    pub(crate) fn write(&self) -> io::Result<()> {
        let record = self.records().allocate();
        self.ledger.write(&self.address(), record).inspect_err(|_| self.records().counts.failed_writes += 1)?;
        self.records().acknowledge(record);
        Ok(())
    }

    /// Reads all records, and compares them with the model.
    pub(crate) fn read(&self) -> io::Result<()> {
        let expected = self.records().acknowledged.clone();
        let found = self.ledger.read(&self.address()).inspect_err(|_| self.records().counts.failed_reads += 1)?;
        self.records().check_read(&expected, &found);
        Ok(())
    }

    /// Checks that users learn of a missing volume: from an event after the revision `since`, and from an error.
    pub(crate) fn expect_loss(&self, member: &Member, since: u64) {
        self.ledger.wait_for_loss_event(member, since);
        assert!(self.read().is_err(), "{} answers without its volume", self.name());
    }

    /// Gives up the data, in the model and in the cluster.
    pub(crate) fn accept_loss(&self, member: &Member) {
        self.records().accept_loss();
        self.ledger.accept_loss(member);
    }
}
