//! Tests of how often Wasm artifacts are compiled.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use runtime_contract::ContainerConfig;

use crate::node::{Node, default_config, wait_until};

/// Number of containers that need an artifact at the same time.
const REPLICAS: usize = 6;

/// Files with which a test counts and pauses the compiler processes of a node.
struct Compilers {
    log: PathBuf,
    /// Compilers wait while this file exists.
    pause: PathBuf,
}

impl Compilers {
    fn of(state_dir: &Path) -> Self {
        Self { log: state_dir.with_file_name("compilers"), pause: state_dir.with_file_name("pause") }
    }

    fn started(&self) -> usize {
        fs::read_to_string(&self.log).unwrap_or_default().lines().count()
    }
}

/// Counts and pauses this process, if the runtime has started it as a compiler.
pub(crate) fn observe_if_compiler() {
    if std::env::args().nth(1).as_deref() != Some(::wasm::COMPILE_ROLE) {
        return;
    }

    // A compiler has no environment, but it writes to a file in `STATE/compiled`.
    let output = fs::read_link("/proc/self/fd/1").unwrap();
    let Compilers { log, pause } = Compilers::of(output.ancestors().nth(2).unwrap());
    File::options().create(true).append(true).open(log).unwrap().write_all(b"started\n").unwrap();
    while pause.exists() {
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub(crate) async fn concurrent_pulls_wait_for_the_compiler_of_a_cancelled_one() {
    let node = Node::start().await;
    let compilers = Compilers::of(&node.config.state);
    fs::write(&compilers.pause, "").unwrap();
    tokio::select! {
        _ = node.pull("hello-cli") => panic!("the pull ended before its compiler"),
        () = wait_until("the first compiler", || compilers.started() == 1) => {}
    }

    let pulls = join_all((0..REPLICAS).map(|_| node.pull("hello-cli")));
    let other_artifact = async {
        let resume = async {
            wait_until("the compiler of another artifact", || compilers.started() > 1).await;
            fs::remove_file(&compilers.pause).unwrap();
        };
        tokio::join!(node.pull("trap"), resume)
    };
    tokio::join!(pulls, other_artifact);
    assert_eq!(compilers.started(), 2, "one for each artifact");
}

pub(crate) async fn containers_that_start_after_an_upgrade_wait_for_one_compiler() {
    let mut node = Node::start().await;
    let compilers = Compilers::of(&node.config.state);
    let image = node.pull("hello-cli").await;
    let code = node.config.state.join("compiled");
    node.restart(async move { fs::remove_dir_all(code).unwrap() }).await;

    node.run_sandbox("pod").await;
    let config = |number| ContainerConfig { name: format!("replica-{number}"), ..default_config("pod", &image) };
    join_all((0..REPLICAS).map(|number| node.start_container(config(number)))).await;
    assert_eq!(compilers.started(), 2, "one before the upgrade, and one after it");
}
