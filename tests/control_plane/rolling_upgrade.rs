//! A cluster of three nodes is upgraded one node at a time, while clients write to everything that stores data.
//!
//! In the suite `upgrade`, it begins with the previous release. Otherwise it is restarted with the same build.

mod extended {
    use std::collections::BTreeSet;
    use std::io;
    use std::path::Path;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::{Arc, Mutex};
    use std::thread::{self, JoinHandle};
    use std::time::Duration;

    use crate::docker;
    use crate::support::control_plane::Member;
    use crate::support::kubectl::Kubectl;
    use crate::support::ledger::{Backend, Ledger, SCRIPT};
    use crate::support::testbed::Testbed;
    use crate::support::wait::{self, LIMIT, until_ok};
    use crate::support::{BIREME, first_release};

    const NODES: usize = 3;
    /// The node that runs the Compose project, and the port that the project publishes.
    const DOCKER_NODE: usize = 1;
    const COMPOSE_PORT: u16 = 8002;
    /// Pause between two writes of a client.
    const PAUSE: Duration = Duration::from_millis(200);
    /// Number of writes that each client must complete in each mix of releases.
    const WRITES_PER_PHASE: usize = 3;

    /// A place that stores numbered records.
    #[derive(Clone, Debug)]
    enum Target {
        /// ConfigMaps, through one control-plane node.
        Api(Kubectl),
        /// An application, and the address of its node.
        Application(Ledger, String),
    }

    impl Target {
        fn write(&self, record: u64) -> io::Result<()> {
            match self {
                Self::Api(kubectl) => {
                    let map = format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: '{record}'}}}}");
                    kubectl.api().create(&map, &kubectl.namespace).map_err(io::Error::other)
                }
                Self::Application(ledger, address) => ledger.write(address, record),
            }
        }

        fn read(&self) -> io::Result<BTreeSet<u64>> {
            match self {
                Self::Api(kubectl) => {
                    let names = kubectl.api().field("configmaps", ".items[*].metadata.name", &kubectl.namespace);
                    Ok(names.map_err(io::Error::other)?.split(' ').filter_map(|name| name.parse().ok()).collect())
                }
                Self::Application(ledger, address) => ledger.read(address),
            }
        }
    }

    /// The results of a client's writes.
    #[derive(Debug, Default)]
    struct History {
        acknowledged: BTreeSet<u64>,
        errors: Vec<io::Error>,
    }

    /// A thread that writes new records until it is dropped.
    struct Client {
        target: Target,
        history: Arc<Mutex<History>>,
        is_stopped: Arc<AtomicBool>,
        thread: Option<JoinHandle<()>>,
    }

    impl Client {
        fn start(target: Target) -> Self {
            until_ok(|| target.read());

            let (history, is_stopped) = (Arc::<Mutex<History>>::default(), Arc::<AtomicBool>::default());
            let shared = (target.clone(), Arc::clone(&history), Arc::clone(&is_stopped));
            let thread = thread::spawn(move || {
                let (target, history, is_stopped) = shared;
                for record in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                    match target.write(record) {
                        Ok(()) => drop(history.lock().unwrap().acknowledged.insert(record)),
                        Err(error) => history.lock().unwrap().errors.push(error),
                    }
                    thread::sleep(PAUSE);
                }
            });
            Self { target, history, is_stopped, thread: Some(thread) }
        }

        /// Waits for further writes, and checks that every acknowledged record can be read.
        #[track_caller]
        fn check(&self) {
            let acknowledged = || self.history.lock().unwrap().acknowledged.clone();
            let goal = acknowledged().len() + WRITES_PER_PHASE;
            let written = wait::poll(LIMIT, || Some(acknowledged()).filter(|records| records.len() >= goal));
            let written = written.unwrap_or_else(|| {
                panic!("{:?} accepts no writes: {:?}", self.target, self.history.lock().unwrap().errors.last())
            });

            let stored = until_ok(|| self.target.read());
            assert!(written.is_subset(&stored), "{:?} has lost {:?}", self.target, written.difference(&stored));
        }
    }

    impl Drop for Client {
        fn drop(&mut self) {
            self.is_stopped.store(true, Ordering::Relaxed);
            let result = self.thread.take().unwrap().join();
            assert!(result.is_ok() || thread::panicking());
        }
    }

    /// Creates an application on each node. A default store is on another node than its application.
    fn create_applications(testbed: &Testbed, backend: Backend, host_port: u16) -> [Target; NODES] {
        std::array::from_fn(|nth| {
            let ledger = Ledger { backend, namespace: format!("team{nth}"), host_port };
            let volume_node = if backend == Backend::Pvc { nth } else { (nth + 1) % NODES };
            ledger.create(&testbed.control_plane.members[0], &format!("node{nth}"), &format!("node{volume_node}"));
            Target::Application(ledger, testbed.address(nth))
        })
    }

    /// Runs a script in which `compose` manages the project `ledger`.
    #[track_caller]
    fn run_compose(folder: &Path, member: &Member, script: &str) {
        let script = format!("compose() {{ docker compose -f \"$SCENARIOS/ledger/compose.yaml\" \"$@\"; }}; {script}");
        let variables = [("SCRIPT", SCRIPT), ("PORT", &COMPOSE_PORT.to_string())];
        let result = docker::try_run(folder, &member.kubeconfig(), &script, &variables);
        result.unwrap_or_else(|error| panic!("{error}\n{}", member.logs()));
    }

    /// Replaces every pod and container that has a volume.
    fn replace_applications(folder: &Path, members: &[Member], targets: &[Target]) {
        for target in targets {
            if let Target::Application(ledger, _) = target {
                members[0].kubectl().ok(&["delete", "pods", "-n", &ledger.namespace, "-l", "app=guest"]);
                ledger.stop(&members[0]);
                ledger.start(&members[0]);
            }
        }
        run_compose(folder, &members[DOCKER_NODE], "compose down; compose up --detach");
    }

    #[test]
    fn no_acknowledged_write_is_lost_and_linux_containers_keep_serving() {
        let folder = tempfile::tempdir().unwrap();
        let mut testbed = Testbed::start(NODES, |mut member, nth| {
            member.release = first_release();
            let member = member.with_node(&format!("node{nth}"));
            let settings = format!("docker: {{socket: {}/docker.sock}}", folder.path().display());
            if nth == DOCKER_NODE { member.with_settings(&settings) } else { member }
        });
        testbed.import_busybox();

        let volumes = create_applications(&testbed, Backend::Pvc, 8000);
        let stores = create_applications(&testbed, Backend::DefaultStore, 8001);
        let members = &testbed.control_plane.members;
        let api = (0..NODES).map(|nth| Target::Api(members[nth].kubectl().in_new_namespace(&format!("maps{nth}"))));
        run_compose(folder.path(), &members[DOCKER_NODE], "import_box; compose up --detach; compose ps -q > started");
        // The project serves the same requests as the application with a PVC.
        let project = Ledger { backend: Backend::Pvc, namespace: "compose".into(), host_port: COMPOSE_PORT };
        let project = Target::Application(project, testbed.address(DOCKER_NODE));

        let pods = [volumes, stores].concat();
        let clients: Vec<_> = pods.iter().cloned().chain(api).chain([project]).map(Client::start).collect();
        clients.iter().for_each(Client::check);

        for member in &mut testbed.control_plane.members[..NODES] {
            member.stop();
            // The applications with PVCs need neither their node's agent nor its API server.
            clients[..NODES].iter().for_each(Client::check);

            member.release = BIREME.into();
            member.start(&[]);
            clients.iter().for_each(Client::check);
        }

        let members = &testbed.control_plane.members;
        for client in &clients[..NODES] {
            let errors = &client.history.lock().unwrap().errors;
            assert!(errors.is_empty(), "{:?} was interrupted: {errors:?}", client.target);
        }
        run_compose(folder.path(), &members[DOCKER_NODE], r#"compose up --detach; is "$(cat started)" compose ps -q"#);

        replace_applications(folder.path(), members, &pods);
        clients.iter().for_each(Client::check);
    }
}
